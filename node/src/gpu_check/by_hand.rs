//! Handwritten device code for actor functions that the handler language cannot express.
//!
//! The macro generates a module's C++ as text, and devices compile the text that is in the registry. This module replaces the
//! bodies of some functions in that text. The kernels are exactly the shipped ones, except for these actors.

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Registry;

/// The handwritten code for one actor type.
pub struct ByHand {
    pub type_id: TypeId,
    /// C++ that the bodies depend on.
    pub before: &'static str,
    /// Each function's Rust name, and its replacement body in C++.
    pub bodies: &'static [(&'static str, &'static str)],
}

/// # Panics
/// If the type is not registered, or has no such function.
pub fn write(registry: &mut Registry, by_hand: &ByHand) {
    let actor = registry.get_mut(by_hand.type_id).expect("what is written by hand is for a registered type");
    let mut text = actor.cuda_functions.to_owned();
    for (function, body) in by_hand.bodies {
        text = replaced(&text, function, body);
    }
    // Leak it: the registry's texts are static, as part of the binary.
    actor.cuda_functions = format!("{}{text}", by_hand.before).leak();
}

/// Replaces a function's body, which runs from a line such as `RH_FN rh::u64 f0_cycles() {` to the first brace at the start of a
/// line.
fn replaced(text: &str, function: &str, body: &str) -> String {
    let name = format!("_{function}(");
    let is_head = |line: &&str| line.starts_with("RH_FN ") && line.contains(&name) && line.ends_with('{');
    let head = text.lines().find(is_head).unwrap_or_else(|| panic!("no function `{function}` in:\n{text}"));
    let from = text.find(head).expect("it is a line of the text") + head.len();
    let to = from + text[from..].find("\n}\n").expect("a function has an end");
    format!("{}\n    {body}{}", &text[..from], &text[to..])
}
