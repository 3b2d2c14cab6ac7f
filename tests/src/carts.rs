//! A shopping cart that grows, and the same cart with declared capacities.

use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::packed::payload;
use serde_json::json;

/// A cart's name, the types of its text and its lines, and the size of the slots that a node chooses for it.
pub type Cart = (&'static str, &'static str, &'static str, u32);
pub const CARTS: [Cart; 2] =
    [("growing", "String", "Dict<String, Line>", 4_096), ("declared", "Text<32>", "Map<Text<32>, Line, 64>", 256)];
pub const SKUS: [&str; 3] = ["tea-green-250", "mug-blue", "spoon-steel-small"];

/// Compiles a cart.
pub fn registry((name, text, lines, _): Cart) -> Result<Registry, String> {
    let module = format!(
        "#[ringhold::actor] pub mod {name} {{
                pub struct Line {{ pub count: u64, pub cents: u64 }}
                pub struct State {{ pub lines: {lines} }}
                pub enum Message {{ Add {{ sku: {text}, cents: u64 }} }}
                pub enum Reply {{ Count {{ count: u64 }} }}
                pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {{
                    let Message::Add {{ sku, cents }} = message;
                    let count = state.lines.get(&sku).map_or(1, |line| line.count + 1);
                    let _ = state.lines.insert(sku, Line {{ count, cents }});
                    if cents == 0 {{ ctx.reply(Reply::Count {{ count }}); }}
                }}
            }}"
    );
    let (_, program) = ringhold_source::compile(&module).map_err(|why| format!("{why:?}"))?;
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }.map_err(|why| why.to_string())?;
    Ok(registry)
}

/// Returns the payload that adds a product to a cart. The cart replies only if `cents` is zero.
pub fn add(of: &ActorType, sku: &str, cents: u64) -> Result<Vec<u8>, String> {
    let plain =
        json::to_bytes(&of.schema.message, &json!({"Add": {"sku": sku, "cents": cents}}), &TypeNames::default());
    plain.map(|plain| payload::packed(&of.schema.message, plain)).map_err(|why| why.to_string())
}
