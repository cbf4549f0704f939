//! [`crate::translation`] with the released types of objects.

use meshgate_core::intent::{Finding, Object, ObjectKind, ObjectRef, ObjectRejection};
use meshgate_core::object;
use serde_json::Value;

use crate::translation;
pub use crate::translation::{PrivateKey, code};

#[derive(Debug, Default)]
pub struct Translated {
    pub name: Option<ObjectRef>,
    pub object: Option<Object>,
    pub key: Option<PrivateKey>,
    pub findings: Vec<Finding>,
    pub refusal: Option<ObjectRejection>,
}

impl Translated {
    /// Only the findings remain of an object of a later kind.
    fn from_current(new: translation::Translated) -> Self {
        let findings = new.findings.iter().map(object::Finding::to_released).collect();
        let name = new.name.as_ref().and_then(object::ObjectRef::to_released);
        if name.is_none() {
            return Translated { findings, ..Translated::default() };
        }
        let object = new.object.as_ref().and_then(object::Object::to_released);
        let refusal = new.refusal.as_ref().map(object::ObjectRejection::to_released);
        Translated { name, object, key: new.key, findings, refusal }
    }
}

pub fn translate(value: Value, origin: &str) -> Translated {
    Translated::from_current(translation::translate(value, origin))
}

pub fn kinds() -> impl Iterator<Item = ObjectKind> {
    translation::kinds().filter_map(object::ObjectKind::to_released)
}

pub fn versions(kind: ObjectKind) -> &'static [&'static str] {
    translation::versions(kind.to_current())
}

pub fn reserve_addresses(object: Object) -> Option<Object> {
    translation::reserve_addresses(object.to_current())?.to_released()
}
