/** A plain JSON value, as exchanged with clients that do not use the state codec. */
export type Json = null | boolean | number | string | readonly Json[] | { readonly [key: string]: Json };

export type JsonObject = { readonly [key: string]: Json };
