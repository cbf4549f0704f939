//! The web page of `meshctl dashboard`.
