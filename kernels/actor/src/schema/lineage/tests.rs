//! Values keep their meaning through any series of deploys, or are refused.

use serde_json::{Value, json};

use super::*;
use crate::actor::Actor;
use crate::json::{TypeNames, from_bytes, to_bytes};
use crate::schema::Type;
use crate::trial::Random;

#[crate::actor(name = "shop.cart")]
pub mod first {
    pub struct Item {
        pub qty: u32,
        pub note: Text<4>,
    }
    pub enum Status {
        Open,
        Held,
    }
    pub struct State {
        pub balance: i32,
        pub items: Ring<Item, 2>,
        pub status: Status,
    }
    pub enum Message {
        Add { item: Item },
        Withdraw { euros: i32 },
        Read,
    }
    pub enum Reply {
        Is { balance: i32, name: Text<2> },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Only adds and widens.
#[crate::actor(name = "shop.cart")]
pub mod grown {
    pub struct Item {
        pub qty: u64,
        pub note: Text<8>,
    }
    pub enum Status {
        New,
        Open,
        Held,
    }
    pub struct State {
        pub deposits: u64,
        pub balance: i64,
        pub items: Ring<Item, 3>,
        pub status: Status,
    }
    pub enum Message {
        Audit,
        Add {
            item: Item,
        },
        Withdraw {
            euros: i32,
            #[default(2)]
            fee: u8,
        },
        Read,
    }
    pub enum Reply {
        Audited,
        Is { deposits: u64, balance: i64, name: Text<4> },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// `Refund` has the tag and the fields that `Withdraw` had.
#[crate::actor(name = "shop.cart")]
pub mod reworked {
    pub struct Item {
        pub count: u32,
    }
    pub enum Status {
        Open,
    }
    pub struct State {
        pub cents: i32,
        pub balance: i32,
        pub items: Ring<Item, 2>,
        pub status: Status,
    }
    pub enum Message {
        Add { item: Item },
        Refund { euros: i32 },
        Read,
    }
    pub enum Reply {
        Is { cents: i32, name: Text<2> },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

const REWORK: &str = "balance=cents Is.balance=cents items.qty=count items.note status";

/// Parses paths below the type. One with `=` is a rename, and any other a drop. A rollback starts with `<`.
fn edits(text: &str) -> Edits {
    let mut edits = Edits { is_rollback: text.starts_with('<'), ..Edits::default() };
    for path in text.trim_start_matches('<').split_whitespace().map(|path| format!("shop.cart.{path}")) {
        match path.split_once('=') {
            Some((path, name)) => edits.renames.push((path.into(), name.into())),
            None => edits.drops.push(path),
        }
    }
    edits
}

/// A cluster with one type.
struct Deployed {
    lineage: Lineage,
    now: ActorType,
    running: &'static str,
    /// The text of the next deploy.
    text: &'static str,
}

impl Deployed {
    fn new(now: ActorType) -> Deployed {
        Deployed { lineage: Lineage::declared(std::slice::from_ref(&now)), now, running: "", text: "" }
    }

    fn deploy(&mut self, mut next: ActorType, text: &str) -> Result<Vec<Change>, InvalidEdit> {
        let (lineage, changes) =
            self.lineage.next(std::slice::from_ref(&next), self.running, self.text, &edits(text))?;
        (next.version, next.formers) = lineage.versions(&next.schema).unwrap();
        *self = Deployed { lineage, now: next, running: self.text, text: "" };
        Ok(changes.into_values().flatten().collect())
    }

    fn state(&self, then: &Schema, value: Value) -> Option<Value> {
        let former = self.now.former(then.layout_hash()).filter(|former| former.converts_states())?;
        Some(decode(&self.now.schema.state, &former.state(&encode(&then.state, &value)).ok()?))
    }

    fn message(&self, then: &Schema, value: Value) -> Option<Value> {
        let converted = self.now.former(then.layout_hash())?.message(&encode(&then.message, &value));
        Some(decode(&self.now.schema.message, &converted.ok()?))
    }

    fn reply(&self, then: &Schema, value: Value) -> Option<Value> {
        let converted = self.now.former(then.layout_hash())?.reply(&encode(&self.now.schema.reply, &value));
        Some(decode(&then.reply, &converted.ok()?))
    }
}

fn encode(ty: &Type, value: &Value) -> Vec<u8> {
    to_bytes(ty, value, &TypeNames::default()).unwrap()
}

fn decode(ty: &Type, bytes: &[u8]) -> Value {
    from_bytes(ty, bytes, &TypeNames::default()).unwrap()
}

fn of<A: Actor>() -> ActorType {
    ActorType::of::<A>()
}

fn texts(changes: &[Change]) -> Vec<String> {
    changes.iter().map(ToString::to_string).collect()
}

fn cart() -> Value {
    json!({"balance": -5, "items": [{"qty": 2, "note": "gift"}], "status": "Held"})
}

#[test]
fn additions_and_wider_fields_need_no_edits() {
    let mut cluster = Deployed::new(of::<first::Actor>());
    let changes = cluster.deploy(of::<grown::Actor>(), "").unwrap();
    assert!(!changes.iter().any(Change::is_loss));
    for text in [
        "adds `deposits` (u64)",
        "changes `items.qty` from u32 to u64",
        "adds `status.New`",
        "adds the message `Audit`",
        "adds `fee` in the message `Withdraw` (u8)",
    ] {
        assert!(texts(&changes).contains(&text.into()), "{text}: {:#?}", texts(&changes));
    }
    let then = &first::Actor::schema();
    let state = json!({"deposits": 0, "balance": -5, "items": [{"qty": 2, "note": "gift"}], "status": "Held"});
    assert_eq!(cluster.state(then, cart()), Some(state));
    let withdrawal = cluster.message(then, json!({"Withdraw": {"euros": 3}}));
    assert_eq!(withdrawal, Some(json!({"Withdraw": {"euros": 3, "fee": 2}})));
    assert!(!cluster.now.formers[0].changes_messages());
}

#[test]
fn an_old_client_gets_the_replies_that_fit_its_layout() {
    let mut cluster = Deployed::new(of::<first::Actor>());
    cluster.deploy(of::<grown::Actor>(), "").unwrap();
    let then = &first::Actor::schema();
    let is = |balance: i64, name| cluster.reply(then, json!({"Is": {"deposits": 9, "balance": balance, "name": name}}));
    assert_eq!(is(-7, "ab"), Some(json!({"Is": {"balance": -7, "name": "ab"}})));
    let stored = encode(&then.reply, &json!({"Is": {"balance": 1, "name": ""}}));
    assert!(cluster.now.formers[0].reply_for_later(&stored, &cluster.now.schema.reply).is_err(), "it has no deposits");
    assert_eq!((is(1 << 31, "ab"), is(0, "abc"), cluster.reply(then, json!("Audited"))), (None, None, None));

    cluster.deploy(of::<first::Actor>(), "").unwrap();
    let reply = json!({"Is": {"balance": 1, "name": ""}});
    assert_eq!(cluster.reply(&grown::Actor::schema(), reply), None, "it would read zero deposits");
}

#[test]
fn a_loss_blocks_the_states_and_names_the_field_to_drop() {
    let mut cluster = Deployed::new(of::<first::Actor>());
    let changes = cluster.deploy(of::<reworked::Actor>(), "").unwrap();
    let losses = changes.iter().filter(|change| change.is_loss() && change.part == Part::State);
    let losses: Vec<_> = losses.map(|loss| (loss.path.as_str(), loss.drop.as_deref().unwrap())).collect();
    assert_eq!(losses, [("items.qty", "items.qty"), ("items.note", "items.note"), ("status.Held", "status")]);
    let then = &first::Actor::schema();
    assert_eq!(cluster.state(then, cart()), None);
    assert_eq!(cluster.message(then, json!({"Add": {"item": {"qty": 1, "note": ""}}})), None);
    assert_eq!(cluster.message(then, json!({"Withdraw": {"euros": 3}})), None, "it is no refund");
    assert_eq!(cluster.message(then, json!("Read")), Some(json!("Read")));
}

#[test]
fn edits_apply_wherever_a_type_is_used_and_a_rollback_undoes_the_renames() {
    let mut cluster = Deployed::new(of::<first::Actor>());
    cluster.deploy(of::<reworked::Actor>(), REWORK).unwrap();
    let then = &first::Actor::schema();
    let state = json!({"cents": -5, "balance": 0, "items": [{"count": 2}], "status": "Open"});
    assert_eq!(cluster.state(then, cart()), Some(state));
    let added = cluster.message(then, json!({"Add": {"item": {"qty": 4, "note": "x"}}}));
    assert_eq!(added, Some(json!({"Add": {"item": {"count": 4}}})));
    let reply = cluster.reply(then, json!({"Is": {"cents": 8, "name": ""}}));
    assert_eq!(reply, Some(json!({"Is": {"balance": 8, "name": ""}})));
    assert!(cluster.now.formers[0].changes_messages());

    let changes = cluster.deploy(of::<first::Actor>(), "<balance").unwrap();
    assert!(texts(&changes).contains(&"renames `cents` to `balance`".into()), "{changes:#?}");
    let state = json!({"cents": 6, "balance": 99, "items": [{"count": 2}], "status": "Open"});
    let back = json!({"balance": 6, "items": [{"qty": 2, "note": ""}], "status": "Open"});
    assert_eq!(cluster.state(&reworked::Actor::schema(), state), Some(back));
    assert_eq!((cluster.now.version, cluster.now.formers.len()), (1, 1));
}

#[test]
fn a_required_field_is_never_filled_with_zero() {
    let mut cluster = Deployed::new(of::<reworked::Actor>());
    cluster.text = "//@ required shop.cart.items.note\n";
    let changes = cluster.deploy(of::<grown::Actor>(), "cents items.count=qty Refund=Withdraw").unwrap();
    let required = changes.iter().filter(|change| change.effect == Effect::Required);
    let required: Vec<_> = required.map(|change| (change.path.as_str(), change.drop.as_deref())).collect();
    assert_eq!(
        required,
        [
            ("items.note", Some("items")),
            ("Add.item.note", Some("Add.item")),
            ("Is.deposits", None),
            ("Is.balance", None)
        ]
    );
    let then = &reworked::Actor::schema();
    assert!(!cluster.now.formers[0].converts_states());
    assert_eq!(cluster.message(then, json!({"Add": {"item": {"count": 3}}})), None, "a message needs no mark");
    assert_eq!(cluster.message(then, json!("Read")), Some(json!("Read")));
}

#[test]
fn an_edit_that_has_no_effect_is_refused() {
    for (text, why) in [
        ("balanse", "cannot drop `shop.cart.balanse`: the running type has no such field; did you mean `balance`?"),
        ("balance", "no field that the deploy removes"),
        ("Withdraw", "no field that the deploy removes"),
        ("balance=euros", "the new layout has no `euros`"),
        ("balance=cents status=cents", "cannot rename `shop.cart.status`"),
        ("balance=cents balance=status", "twice"),
    ] {
        let refused = Deployed::new(of::<first::Actor>()).deploy(of::<reworked::Actor>(), text).unwrap_err();
        assert!(refused.to_string().contains(why), "{text}: {refused}");
    }
    let mut cluster = Deployed::new(of::<first::Actor>());
    assert!(cluster.deploy(of::<first::Actor>(), "balance").unwrap_err().to_string().contains("converts no fields"));
    let other = Edits { drops: vec!["shop.card.balance".into()], ..Edits::default() };
    assert!(cluster.lineage.next(&[], "", "", &other).unwrap_err().to_string().contains("did you mean `shop.cart`?"));
}

#[test]
fn actors_stay_reachable_by_their_keys() {
    let mut cluster = Deployed::new(of::<first::Actor>());
    let keyed = |bytes| {
        let mut keyed = of::<first::Actor>();
        keyed.schema = keyed.schema.with_key(crate::id::KeyType::Text(bytes));
        keyed
    };
    assert!(cluster.deploy(keyed(8), "").unwrap()[0].is_loss() && cluster.now.formers.is_empty());
    assert_eq!(texts(&cluster.deploy(keyed(16), "").unwrap()), ["changes the keys from Text<8> to Text<16>"]);
    assert!(cluster.now.formers[0].converts_states());
}

/// Returns a type whose state has these fields of one byte. `edition` makes its layout unique.
fn with_fields(names: &[String], edition: u32) -> ActorType {
    let mut of = of::<first::Actor>();
    let field = |(offset, name): (u32, &String)| crate::schema::Field::new(name.clone(), offset, Type::U8);
    let Type::Struct(state) = &mut of.schema.state else { panic!("a state is a struct") };
    state.fields = (0..).zip(names).map(field).collect();
    state.size = 8 + edition;
    of
}

#[test]
fn a_direct_conversion_equals_the_conversions_of_all_deploys_in_between() {
    for seed in 0..200 {
        let random = &mut Random(seed);
        let mut names = vec!["f0".to_owned()];
        let mut cluster = Deployed::new(with_fields(&names, 0));
        // The schema and the state of each layout, and that state after all deploys so far.
        let mut stored: Vec<(Schema, Value, Value)> = Vec::new();
        for edition in 1..12 {
            let state: Value = names.iter().map(|name| (name.clone(), 1 + random.below(255))).collect();
            stored.push((cluster.now.schema.clone(), state.clone(), state));
            let name = format!("f{}", random.below(5));
            let other = format!("f{}", random.below(5));
            let renames = names.contains(&name) && !names.contains(&other);
            let edit = match names.iter().position(|it| *it == name) {
                Some(index) if renames => format!("{}={other}", std::mem::replace(&mut names[index], other.clone())),
                Some(index) => names.remove(index),
                None => {
                    names.insert(0, name.clone());
                    String::new()
                }
            };
            cluster.deploy(with_fields(&names, edition), &edit).unwrap();
            for (schema, state, expected) in &mut stored {
                let source = |field: &String| if renames && *field == other { name.clone() } else { field.clone() };
                *expected = names.iter().map(|it| (it.clone(), expected[source(it)].as_u64().unwrap_or(0))).collect();
                assert_eq!(cluster.state(schema, state.clone()).as_ref(), Some(&*expected), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_file_that_happens_to_have_an_earlier_layout_undoes_no_rename() {
    let first = || with_fields(&["balance".into()], 0);
    let both = with_fields(&["euros".into(), "balance".into()], 0);
    let mut cluster = Deployed::new(first());
    cluster.deploy(both.clone(), "balance=euros").unwrap();
    cluster.deploy(first(), "euros").unwrap();
    assert_eq!(cluster.state(&both.schema, json!({"euros": 2, "balance": 200})), Some(json!({"balance": 200})));
}

#[test]
fn versions_stay_distinct_and_within_what_a_reply_can_name() {
    let mut cluster = Deployed::new(with_fields(&[], 0));
    for edition in 1..300 {
        let before = cluster.now.version;
        cluster.deploy(with_fields(&[], edition), "").unwrap();
        let formers = cluster.now.formers.iter().map(|former| former.version);
        let versions: std::collections::BTreeSet<u32> = formers.chain([cluster.now.version]).collect();
        assert_eq!((versions.len(), cluster.now.formers[0].version), (1 + FORMERS_MAX.min(edition as usize), before));
        assert!(versions.iter().all(|version| (1..=MARKED_VERSION_MAX).contains(version)));
    }
}

#[crate::actor(name = "shop.cart", version = 7)]
pub mod declaring {
    pub struct State {}
    pub enum Message {
        Pay { cents: i64 },
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    #[retired]
    pub mod v2 {
        pub enum Message {
            Read,
        }
    }
    pub mod v1 {
        pub enum Message {
            Read,
            Pay { cents: i64 },
        }
    }
}

#[test]
fn declared_versions_join_the_lineage_and_outlive_their_declarations() {
    let declared = of::<declaring::Actor>();
    let oldest = declared.formers[1].schema.clone();
    let mut cluster = Deployed::new(with_fields(&[], 0));
    cluster.deploy(declared, "").unwrap();
    cluster.deploy(with_fields(&[], 1), "").unwrap();
    let versions: Vec<u32> = cluster.now.formers.iter().map(|former| former.version).collect();
    assert_eq!((cluster.now.version, versions), (9, vec![7, 1, 2, 8]));
    assert_eq!(cluster.message(&oldest, json!("Read")), Some(json!("Read")));

    let mut cluster = Deployed::new(of::<declaring::Actor>());
    cluster.deploy(of::<declaring::Actor>(), "").unwrap();
    assert_eq!(cluster.message(&oldest, json!({"Pay": {"cents": 1}})), None, "version 2 had no such message");
}

/// Every field holds fewer values than in `grown`, and an item has a price.
#[crate::actor(name = "shop.cart")]
pub mod narrowed {
    pub struct Item {
        pub qty: u8,
        pub note: Option<Text<2>>,
        #[default("1.50")]
        pub price: Decimal,
    }
    pub enum Status {
        New,
        Open,
    }
    pub struct State {
        #[default(1.5)]
        pub deposits: f64,
        #[default(-1)]
        pub balance: i8,
        pub items: Ring<Item, 2>,
        #[default(Status::Open)]
        pub status: Status,
        #[default(500)]
        pub limit: u16,
    }
    pub enum Message {
        Add { item: Item },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

fn grown_cart(balance: i64, quantities: &[u64], status: &str) -> Value {
    let items: Value = quantities.iter().map(|qty| json!({"qty": qty, "note": "a"})).collect();
    json!({"deposits": 3, "balance": balance, "items": items, "status": status})
}

fn narrowed_cart(balance: i8, quantities: &[u8], status: &str) -> Option<Value> {
    let items: Value = quantities.iter().map(|qty| json!({"qty": qty, "note": "a", "price": "1.50"})).collect();
    Some(json!({"deposits": 3.0, "balance": balance, "items": items, "status": status, "limit": 500}))
}

#[test]
fn a_narrower_type_takes_the_states_that_fit_and_no_others() {
    let mut cluster = Deployed::new(of::<grown::Actor>());
    cluster.deploy(of::<narrowed::Actor>(), "").unwrap();
    let state = |cart| cluster.state(&grown::Actor::schema(), cart);
    assert!(cluster.now.formers[0].may_refuse_states());
    assert_eq!(state(grown_cart(-128, &[1, 255], "New")), narrowed_cart(-128, &[1, 255], "New"));
    for misfit in [(128, &[1][..], "New"), (0, &[256], "New"), (0, &[1, 2, 3], "New"), (0, &[1], "Held")] {
        assert_eq!(state(grown_cart(misfit.0, misfit.1, misfit.2)), None, "{misfit:?}");
    }
}

#[test]
fn a_drop_discards_only_the_values_that_do_not_fit_also_after_later_deploys() {
    let mut cluster = Deployed::new(of::<grown::Actor>());
    cluster.deploy(of::<narrowed::Actor>(), "deposits balance items status").unwrap();
    let then = &grown::Actor::schema();
    for edition in 0..2 {
        assert!(!cluster.now.former(then.layout_hash()).unwrap().may_refuse_states());
        assert_eq!(cluster.state(then, grown_cart(5, &[1], "New")), narrowed_cart(5, &[1], "New"));
        assert_eq!(cluster.state(then, grown_cart(999, &[1, 2, 3], "Held")), narrowed_cart(-1, &[1, 2], "Open"));
        assert_eq!(cluster.state(then, grown_cart(5, &[256, 2, 3], "New")), narrowed_cart(5, &[2, 3], "New"));
        assert_eq!(cluster.message(then, json!({"Add": {"item": {"qty": 256, "note": ""}}})), None);
        let mut next = of::<narrowed::Actor>();
        let Type::Enum(reply) = &mut next.schema.reply else { panic!("a reply is an enum") };
        reply.name = format!("Reply{edition}");
        cluster.deploy(next, "").unwrap();
    }
}

#[test]
fn a_drop_spares_the_variants_that_lose_no_field() {
    let mut without = of::<united::Actor>();
    let Type::Struct(state) = &mut without.schema.state else { panic!("a state is a struct") };
    let Type::Enum(status) = &mut state.fields[1].ty else { panic!("a union is an enum") };
    status.variants[3].fields.clear();
    let mut cluster = Deployed::new(of::<united::Actor>());
    cluster.deploy(without, "status").unwrap();
    let converted = |status: Value| {
        let state = json!({"status": status, "item": {"Int": {"value": 0}}, "counts": [0, 0]});
        cluster.state(&united::Actor::schema(), state).unwrap()["status"].clone()
    };
    assert_eq!(converted(json!({"Int": {"value": 5}})), json!({"Int": {"value": 5}}));
    assert_eq!(converted(json!({"Item": {"count": 5}})), json!({"Text": {"value": ""}}));
}

#[crate::actor(name = "shop.cart")]
pub mod translated_early {
    pub enum IntOrText8 {
        Int { value: i64 },
        Text8 { value: Text<8> },
    }
    pub struct State {
        pub limit: Option<i64>,
        pub label: IntOrText8,
    }
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Text2 { value: Text<2> },
        Text8 { value: Text<8> },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[crate::actor(name = "shop.cart")]
pub mod translated_later {
    pub enum IntOrText {
        Int { value: i64 },
        Text { value: Text<8> },
    }
    pub struct State {
        #[default(500)]
        pub limit: i64,
        pub label: IntOrText,
    }
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Text { value: Text<8> },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn only_an_early_translation_has_unset_defaults_and_capacities_in_its_names() {
    const EARLY: &str = "// Translated from Python\n";
    const LATER: &str = "// Translated from Python\n//@ translation 2\n";
    let deployed = |running| {
        let mut cluster = Deployed { running, text: LATER, ..Deployed::new(of::<translated_early::Actor>()) };
        cluster.deploy(of::<translated_later::Actor>(), "").unwrap();
        cluster
    };
    let (then, state) = (
        &translated_early::Actor::schema(),
        |limit, label: &str| json!({"limit": limit, "label": {label: {"value": "a"}}}),
    );
    let cluster = deployed(EARLY);
    assert_eq!(cluster.state(then, state(None, "Text8")), Some(state(Some(500), "Text")));
    assert_eq!(cluster.state(then, state(Some(0), "Text8")), Some(state(Some(0), "Text")));
    assert_eq!(cluster.reply(then, json!({"Text": {"value": "long"}})), Some(json!({"Text8": {"value": "long"}})));

    let cluster = deployed(LATER);
    assert_eq!(cluster.state(then, json!({"limit": null, "label": {"Int": {"value": 1}}})), None);
    assert_eq!(cluster.state(then, state(Some(0), "Text8")), None);
}

#[crate::actor(version = 2)]
pub mod incomplete {
    pub struct State {}
    pub enum Message {
        Convert { percent: u8 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub enum Message {
            Convert,
        }
    }
}

#[test]
fn a_declared_version_invents_no_zero_for_a_new_parameter() {
    let refused = crate::registry::Registry::new().register::<incomplete::Actor>().err().unwrap().to_string();
    assert!(
        refused.contains("adds `percent` in the message `Convert` (u8) without a default. Write `#[default"),
        "{refused}"
    );
    assert!(of::<incomplete::Actor>().formers[0].message(&[0; 4]).is_err());
}

#[crate::actor(name = "shop.cart")]
pub mod plain {
    pub enum Status {
        Open,
        Held,
    }
    pub struct Item {
        pub qty: u32,
    }
    pub struct State {
        pub code: Option<i64>,
        pub status: Status,
        pub item: Item,
        pub counts: [u8; 2],
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Each field of `plain` is a member of a union, or wider.
#[crate::actor(name = "shop.cart")]
pub mod united {
    pub enum Status {
        Open,
        Held,
    }
    pub enum Any {
        Text { value: Text<4> },
        Int { value: i64 },
        Status { value: Status },
        Item { count: u32 },
    }
    pub struct State {
        pub code: Option<Any>,
        pub status: Any,
        pub item: Any,
        pub counts: [u16; 2],
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_value_becomes_a_member_of_a_union_and_returns() {
    let plain = |code, counts| json!({"code": code, "status": "Held", "item": {"qty": 2}, "counts": counts});
    let united = |code, counts| json!({"code": code, "status": {"Status": {"value": "Held"}}, "item": {"Item": {"count": 2}}, "counts": counts});
    let (five, text) = (json!({"Int": {"value": 5}}), json!({"Text": {"value": "5"}}));
    let mut cluster = Deployed::new(of::<plain::Actor>());
    cluster.deploy(of::<united::Actor>(), "item.qty=count").unwrap();
    assert_eq!(cluster.state(&plain::Actor::schema(), plain(Some(5), [1, 2])), Some(united(&five, [1, 2])));

    cluster.deploy(of::<plain::Actor>(), "item.Item.count=qty code counts").unwrap();
    let then = &united::Actor::schema();
    assert_eq!(cluster.state(then, united(&five, [1, 2])), Some(plain(Some(5), [1, 2])));
    assert_eq!(cluster.state(then, united(&text, [256, 2])), Some(plain(None, [0, 2])));
    let mut other = united(&five, [1, 2]);
    other["status"] = five.clone();
    assert_eq!(cluster.state(then, other), None);

    cluster.deploy(of::<united::Actor>(), "item.qty=count").unwrap();
    let mut last = of::<united::Actor>();
    let Type::Enum(reply) = &mut last.schema.reply else { panic!("a reply is an enum") };
    reply.name = "Other".into();
    cluster.deploy(last, "").unwrap();
    assert_eq!(cluster.state(&plain::Actor::schema(), plain(Some(5), [1, 2])), Some(united(&five, [1, 2])));
}
