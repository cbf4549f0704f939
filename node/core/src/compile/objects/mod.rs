//! The store of declared objects, references between them, and the objects that map directly to a resource.

pub(crate) mod attached;
pub(crate) mod certificates;
pub(crate) mod convert;
pub(crate) mod grants;
pub(crate) mod imports;
pub(crate) mod passwords;
pub(crate) mod referrers;
pub(crate) mod store;
