// This empty assembly file lets the compiler accept the bodiless go:linkname functions in library_internals.go.
