/** `T` without `readonly`, for building an object whose optional fields are set one by one. */
export type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };
