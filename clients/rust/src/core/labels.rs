//! The label that names a client to the server.

use crate::errors::Error;
use crate::wire::constants_gen::{LABEL_BYTES_MAX, LABEL_BYTES_MIN};
use crate::wire::label_text;

const TAIL: &str = concat!(";rust/", env!("CARGO_PKG_VERSION"));
const NAME_BYTES_MAX: usize = LABEL_BYTES_MAX - TAIL.len();

/// Builds a label from a name, sanitised and cut to fit, and the language and version.
pub(crate) fn make_label(name: &str) -> String {
    let name = name.replace(char::is_control, "_");
    cut(&name).unwrap_or(name) + TAIL
}

/// Returns a warning if [`make_label`] cuts the name.
pub(crate) fn cut_name_warning(name: &str) -> Option<String> {
    let name = name.replace(char::is_control, "_");
    Some(format!(
        "the name \"{name}\" is too long, so others see it as \"{}\"; use at most {NAME_BYTES_MAX} bytes",
        cut(&name)?
    ))
}

/// Returns the start of a name and an ellipsis, or `None` if the whole name fits.
fn cut(name: &str) -> Option<String> {
    let end = name.floor_char_boundary(NAME_BYTES_MAX - '…'.len_utf8());
    (name.len() > NAME_BYTES_MAX).then(|| format!("{}…", &name[..end]))
}

/// Validates a label that the program gave in full.
pub(crate) fn check_label(label: &str) -> Result<(), Error> {
    if !(LABEL_BYTES_MIN..=LABEL_BYTES_MAX).contains(&label.len())
        || label_text(label.as_bytes()).is_none()
    {
        return Err(Error::invalid(format!(
            "the label is {label:?}: it must have {LABEL_BYTES_MIN} to {LABEL_BYTES_MAX} bytes, and no control \
             characters"
        )));
    }
    Ok(())
}

/// Decodes a name, replacing each invalid sequence with `_`.
pub(crate) fn decode_name(name: &[u8]) -> String {
    name.utf8_chunks()
        .flat_map(|chunk| {
            [
                chunk.valid(),
                if chunk.invalid().is_empty() { "" } else { "_" },
            ]
        })
        .collect()
}
