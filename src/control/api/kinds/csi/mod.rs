//! CSI kinds of `storage.k8s.io`: drivers, their nodes and capacities, and volume attachments.
//! <https://kubernetes-csi.github.io/docs/introduction.html>
//!
//! Rules and messages: upstream's `pkg/apis/storage/validation`.

mod driver;
mod node;
mod storage_capacity;
mod volume;
mod volume_attachment;

pub use driver::CsiDriver;
pub use node::CsiNode;
pub use storage_capacity::CsiStorageCapacity;
pub use volume::{validate_inline, validate_persistent};
pub use volume_attachment::VolumeAttachment;

use super::FieldError;
use super::errors::Errors;
use coracle_object::names;

/// Upstream's limit on a driver's name in references.
const DRIVER_NAME_BYTES_MAX: usize = 63;

/// Validates a reference to a driver (upstream's `ValidateCSIDriverName`).
pub fn validate_driver_name(name: &str, field: String, errors: &mut Errors) {
    if name.is_empty() {
        return errors.push(FieldError::required(field, ""));
    }
    if name.len() > DRIVER_NAME_BYTES_MAX {
        errors.push(FieldError::too_long(&field, DRIVER_NAME_BYTES_MAX));
    }
    if let Err(rule) = names::check_subdomain(&name.to_lowercase()) {
        errors.push(FieldError::invalid(field, &name.into(), rule));
    }
}
