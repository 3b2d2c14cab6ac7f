//! Identifiers: keys, actor types, actors.

mod form;
pub mod reserved;
pub mod tenant;
mod typed;

use std::fmt;

use crate::suggest::excerpt;
pub use form::{Form, Recipient, UntypedKey};
pub(crate) use typed::claim_key;
#[doc(hidden)]
pub use typed::unpadded;
pub use typed::{Address, AsKey, FullKey, KeyType, Receiver};

/// Identifies an actor within its type: 64 bits, chosen by the user.
///
/// An integer is its own key. Short names (up to eight bytes of text) are packed without loss by [`Key::name`], so that `JFK` or
/// `N14228` are keys and print as themselves. Longer text can be hashed with [`Key::hashed`]; two texts share a key with
/// probability 2⁻⁶⁴ per pair.
///
/// A packed name is a number too: `A` and 65 have the same bits. A `u64` and the result of [`Key::parse`] also have a [`Form`], so
/// they never reach the same actor. A bare `Key` reaches whichever actor has its bits. A type that declares its [`KeyType`] has no
/// such ambiguity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
#[repr(transparent)]
pub struct Key(pub u64);

pub(crate) const NUMBER: &str = "number:";
const NAME: &str = "name:";
const HASH: &str = "hash:";
const GROUP: &str = "group:";
/// Longer than any name, so that it hides none.
const WHICHEVER: &str = "whichever:";
const NAME_BYTES_MAX: usize = 8;
/// The rule that an invalid name has broken, for errors.
pub const NAME_RULE: &str = "a name has 1 to 8 bytes, and no control character";
/// 2³² divided by the golden ratio, which spreads consecutive numbers most evenly (Knuth, TAOCP 3, §6.4), and its inverse.
const GROUP_FACTOR: u32 = 0x9e37_79b1;
const GROUP_FACTOR_INVERSE: u32 = 0x0e8b_2f51;
/// Names up to this length pack into numbers below 2³², and such keys are far more often meant as numbers.
const SHORT_NAME_BYTES_MAX: usize = 4;

/// The maximum length of a [shown name](Key::shown_name), including its prefix.
pub const SHOWN_NAME_BYTES_MAX: usize = NAME.len() + NAME_BYTES_MAX;

/// The buffer for [`Key::shown_name`].
pub type NameBuffer = [u8; SHOWN_NAME_BYTES_MAX];

impl Key {
    /// Packs up to eight bytes of text, first byte lowest. Returns `None` if the text is empty or longer, or has a control character.
    pub const fn name(text: &str) -> Option<Key> {
        let bytes = text.as_bytes();
        if bytes.is_empty() || bytes.len() > NAME_BYTES_MAX {
            return None;
        }
        let mut packed = 0u64;
        let mut i = 0;
        while i < bytes.len() {
            if bytes[i] < b' ' {
                return None;
            }
            packed |= (bytes[i] as u64) << (8 * i);
            i += 1;
        }
        Some(Key(packed))
    }

    /// Hashes the text with 64-bit FNV-1a.
    pub const fn hashed(text: &str) -> Key {
        Key(fnv1a(text.as_bytes()))
    }

    /// Reads a key as a person writes it: a decimal number, plain text of at most eight bytes (a name), `hash:TEXT` (hashed),
    /// `group:G/M` ([`Key::near`]); or `number:N` and `name:TEXT`, which are never taken for anything else.
    /// `whichever:KEY` has only the bits of a key, and no [`Form`].
    ///
    /// # Errors
    /// If the text is not a key. That includes text that could be either a number or a name, or another number (`007`): the error
    /// says how to write each. No two texts without a prefix are the same key.
    pub fn parse(text: &str) -> Result<UntypedKey, String> {
        let Some(text) = text.strip_prefix(WHICHEVER) else { return Key::parse_with_form(text) };
        let key = match Key::parse_with_form(text) {
            Ok(untyped) => untyped.key,
            // A name and a number with the same bits are no longer ambiguous.
            Err(why) if !is_digits(text) => Key::name(text).filter(|_| !text.contains(':')).ok_or(why)?,
            Err(why) if text.starts_with('0') => return Err(why),
            Err(_) => parse_number(text)?,
        };
        Ok(UntypedKey { key, form: Form::Unknown })
    }

    fn parse_with_form(text: &str) -> Result<UntypedKey, String> {
        if let Some(name) = text.strip_prefix(NAME) {
            return UntypedKey::name(name)
                .ok_or_else(|| format!("`{}` is not a valid name: {NAME_RULE}", excerpt(name)));
        }
        if let Some(long) = text.strip_prefix(HASH) {
            return Ok(UntypedKey::number(Key::hashed(long).0));
        }
        // Shorter text is a name.
        if let Some(pair) = text.strip_prefix(GROUP).filter(|_| text.len() > NAME_BYTES_MAX) {
            let key = pair
                .split_once('/')
                .and_then(|(group, member)| Some(Key::near(group.parse().ok()?, member.parse().ok()?)));
            return key.map(|key| UntypedKey::number(key.0)).ok_or_else(|| {
                let pair = excerpt(pair);
                format!("`{pair}` is not a valid group and member: write two 32-bit numbers, as in `{GROUP}3/17`")
            });
        }
        if let Some(digits) = text.strip_prefix(NUMBER) {
            return parse_number(digits).map(|key| UntypedKey::number(key.0));
        }
        if is_digits(text) {
            let key = parse_number(text)?;
            if text.len() > 1 && text.starts_with('0') {
                let prefix = if text.len() <= NAME_BYTES_MAX { NAME } else { HASH };
                let text = excerpt(text);
                return Err(format!(
                    "`{text}` begins with a zero: write `{}` for the number, or `{prefix}{text}` for the text",
                    key.number()
                ));
            }
            return match key.plain_name() {
                None => Ok(UntypedKey::number(key.0)),
                Some(name) => Err(ambiguous(text, &format!("name `{name}`"), &key.number(), &format!("{NAME}{name}"))),
            };
        }
        let key = Key::name(text).ok_or_else(|| match text.len() {
            0..=NAME_BYTES_MAX => NAME_RULE.into(),
            len => format!(
                "`{text}` is {len} bytes: a name has 1 to 8; write `{HASH}{text}` to use its hash",
                text = excerpt(text)
            ),
        })?;
        if !is_plain_name(text) {
            let (number, name) = (key.number(), format!("{NAME}{text}"));
            return Err(ambiguous(text, &format!("number {}", key.0), &name, &number));
        }
        Ok(UntypedKey { key, form: Form::Name })
    }

    /// Returns the bytes as text, if all of it is readable on a terminal.
    fn text(self) -> Option<String> {
        let bytes = self.0.to_le_bytes();
        let len = bytes.iter().rposition(|byte| *byte != 0)? + 1;
        let text = std::str::from_utf8(&bytes[..len]).ok()?;
        is_readable(text).then(|| text.into())
    }

    /// Returns the text from which [`Key::parse`] reads this key as a name.
    fn plain_name(self) -> Option<String> {
        self.text().filter(|text| is_plain_name(text))
    }

    /// Formats the key as a number, with a prefix if [`Key::parse`] needs one.
    pub fn number(self) -> String {
        let prefix = if self.plain_name().is_some() { NUMBER } else { "" };
        format!("{prefix}{}", self.0)
    }

    /// Returns the name to show for this key, or `None` if the key is more likely a number. [`Key::parse`] reads the name back.
    ///
    /// The name is written to `buffer`, so nothing is allocated.
    #[inline]
    pub fn shown_name(self, buffer: &mut NameBuffer) -> Option<&str> {
        // This quickly rejects most numbers.
        if self.0 <= u8::MAX.into() || Form::of_number(self) == Form::Unknown {
            return None;
        }
        let prefixed = self.prefixed(buffer)?;
        let text = &prefixed[NAME.len()..];
        if is_plain_name(text) {
            return text.chars().nth(1).map(|_| text);
        }
        // Only a name keeps leading zeros.
        let is_likely = text.len() > SHORT_NAME_BYTES_MAX || text.starts_with('0') && is_digits(text);
        (is_likely && is_readable(text)).then_some(prefixed)
    }

    /// Returns the bytes as text behind the prefix of names.
    #[inline]
    fn prefixed(self, buffer: &mut NameBuffer) -> Option<&str> {
        buffer[..NAME.len()].copy_from_slice(NAME.as_bytes());
        buffer[NAME.len()..].copy_from_slice(&self.0.to_le_bytes());
        str::from_utf8(&buffer[..SHOWN_NAME_BYTES_MAX - self.0.leading_zeros() as usize / 8]).ok()
    }

    /// Spreads keys over shards and hash tables: a bijection whose high and low bits are both well mixed.
    #[inline(always)]
    pub const fn mix(self) -> u64 {
        let x = (self.0 ^ (self.0 >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (x ^ (x >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }
}

impl Key {
    /// Returns a key that shares its shard with all keys of the same group, so that their actors run on one worker, whatever
    /// their types.
    ///
    /// Each pair gives a different key, and groups with neighbouring numbers are spread evenly over the shards.
    pub const fn near(group: u32, member: u32) -> Key {
        Key::unmix((group.wrapping_mul(GROUP_FACTOR) as u64) << 32 | member as u64)
    }

    /// Returns the group from which [`Key::near`] makes this key. Every key has one.
    pub const fn group(self) -> u32 {
        ((self.mix() >> 32) as u32).wrapping_mul(GROUP_FACTOR_INVERSE)
    }

    /// Returns the member from which [`Key::near`] makes this key.
    pub const fn member(self) -> u32 {
        self.mix() as u32
    }

    /// Returns a key in this shard. The shard's number is in the high bits of [`Key::mix`].
    pub const fn of_shard(shard: u32) -> Key {
        Key::unmix((shard as u64) << (64 - SHARDS.trailing_zeros()))
    }

    /// Returns the receiver of a broadcast's message to this shard. Only the message's kind makes it a broadcast. The key is merely
    /// unusual, so that reports can show it as a shard.
    #[doc(hidden)]
    #[inline]
    pub const fn of_broadcast(shard: usize) -> Key {
        Key::unmix((shard as u64) << (64 - SHARDS.trailing_zeros()) | 0x0005_d1c3_9b6f_27e1)
    }

    /// Inverts [`Key::of_broadcast`].
    #[doc(hidden)]
    pub fn broadcast_shard(self) -> Option<usize> {
        Some(shard_of(self)).filter(|shard| self == Key::of_broadcast(*shard))
    }

    /// Inverts [`Key::mix`].
    #[doc(hidden)]
    pub const fn unmix(mixed: u64) -> Key {
        let x = mixed.wrapping_mul(0x96de_1b17_3f11_9089);
        let x = (x ^ (x >> 29) ^ (x >> 58)).wrapping_mul(0xf1de_83e1_9937_733d);
        Key(x ^ (x >> 32))
    }
}

/// The number of shards in a cluster. They are slices of the key space, chosen by the high bits of [`Key::mix`].
pub const SHARDS: usize = 4096;

/// Returns an actor's shard. It depends only on the key, so actors of different types with one key share a shard.
#[inline(always)]
pub fn shard_of(key: Key) -> usize {
    (key.mix() >> (64 - SHARDS.trailing_zeros())) as usize
}

impl std::str::FromStr for Key {
    type Err = String;

    /// Returns the bits of [`Key::parse`].
    fn from_str(text: &str) -> Result<Key, String> {
        Key::parse(text).map(Key::from)
    }
}

impl From<u64> for Key {
    fn from(value: u64) -> Key {
        Key(value)
    }
}

/// Returns whether all characters are visible, and none controls a terminal.
fn is_readable(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_graphic() || c == ' ' || !c.is_ascii() && c.is_alphanumeric())
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

fn parse_number(digits: &str) -> Result<Key, String> {
    if !is_digits(digits) {
        return Err(format!("`{}` is not a number: write digits only", excerpt(digits)));
    }
    digits
        .parse()
        .map(Key)
        .map_err(|_| format!("`{}` does not fit 64 bits: the largest key is {}", excerpt(digits), u64::MAX))
}

/// Returns whether this text parses as a name, so that the number that it packs into needs a prefix.
///
/// Few short texts qualify, so that most numbers in use need no prefix: a single letter, and words of letters and digits, which may
/// have punctuation between them. `*` is the number 42 and nothing else.
fn is_plain_name(text: &str) -> bool {
    if text.is_empty() || is_digits(text) || [NUMBER, NAME, HASH].iter().any(|prefix| text.starts_with(prefix)) {
        return false;
    }
    if text.len() > SHORT_NAME_BYTES_MAX {
        return text.trim() == text && is_readable(text);
    }
    let is_word = |c: char| c.is_ascii_alphanumeric() || text.len() == SHORT_NAME_BYTES_MAX && c.is_alphanumeric();
    text.starts_with(is_word) && text.ends_with(is_word) && text.chars().all(|c| is_word(c) || "-_.:/#@".contains(c))
}

fn ambiguous(text: &str, other: &str, this: &str, that: &str) -> String {
    format!("`{text}` is ambiguous, because the {other} has the same 64 bits: write `{this}` or `{that}`")
}

/// Writes the key in a form that [`Key::parse`] reads back as the same key.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        UntypedKey { key: *self, form: Form::Unknown }.fmt(f)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Identifies an actor type. It is a hash of the registered name, so that it means the same on every node.
///
/// Some ids are [`reserved`]. Zero marks a client that waits for a reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, serde::Serialize, serde::Deserialize)]
#[repr(transparent)]
pub struct TypeId(pub u32);

impl TypeId {
    /// No actor: the sender is a client, and the key is its ticket.
    pub const CLIENT: TypeId = TypeId(0);

    /// Returns the id of the type registered as `name`. The registry refuses two names with one id.
    pub const fn of(name: &str) -> TypeId {
        let hash = fnv1a(name.as_bytes());
        let folded = (hash ^ (hash >> 32)) as u32;
        TypeId(if folded == 0 { 1 } else { folded })
    }
}

impl fmt::Debug for TypeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// Identifies one actor by its type and its key. Actors can store ids in their state and send them in messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(C)]
pub struct ActorId {
    /// The actor's key within its type.
    pub key: Key,
    /// The actor's type.
    pub type_id: TypeId,
}

const _: () = assert!(size_of::<ActorId>() == 16 && align_of::<ActorId>() == 8);

impl ActorId {
    /// Creates the id of the actor with this type and key.
    #[inline(always)]
    pub const fn new(type_id: TypeId, key: Key) -> ActorId {
        ActorId { key, type_id }
    }

    /// Returns whether this id stands for a client and not for an actor.
    #[inline]
    pub const fn is_client(self) -> bool {
        self.type_id.0 == 0
    }
}

impl fmt::Debug for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.type_id, self.key)
    }
}

/// Computes 64-bit FNV-1a (Fowler, Noll, Vo): <http://www.isthe.com/chongo/tech/comp/fnv/>.
pub const fn fnv1a(bytes: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    let mut i = 0;
    while i < bytes.len() {
        hash = (hash ^ bytes[i] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        i += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_survives_packing() {
        for name in ["JFK", "N14228", "abcdefgh"] {
            assert_eq!(Key::name(name).unwrap().to_string(), name);
            assert_eq!(Key::parse(name).unwrap(), Key::name(name).unwrap());
        }
        assert_eq!(Key::name("ninebytes"), None);
        assert_eq!(Key::name(""), None);
        assert!(Key::parse("alice@example.com").unwrap_err().contains("hash:"));
    }

    #[test]
    fn names_and_numbers_in_use_need_no_prefix() {
        for name in ["k", "A", "UA", "9E", "JFK", "m-1", "u:17", "Zoë", "alice", "10:30", "2026-01", "two w"] {
            assert_eq!(Key::parse(name).map(Key::from), Ok(Key::name(name).unwrap()), "{name}");
        }
        for number in [0, 1, 7, 10, 42, 49, 64, 500, 1_000, 9_999, 10_000, 12_345, 100_000, 1_000_000, u64::MAX] {
            assert_eq!(Key::parse(&number.to_string()).map(Key::from), Ok(Key(number)), "{number}");
        }
    }

    #[test]
    fn what_could_be_two_keys_is_refused_with_both_ways_to_write_it() {
        let says = |text: &str, ways: [&str; 2]| {
            let error = Key::parse(text).unwrap_err();
            for way in ways {
                assert!(error.contains(&format!("`{way}`")), "{error}");
                Key::parse(way).unwrap_or_else(|e| panic!("{way}: {e}"));
            }
        };
        says("65", ["number:65", "name:A"]);
        says("16961", ["number:16961", "name:AB"]);
        says("*", ["name:*", "42"]);
        says("é", ["name:é", "43459"]);
        says("007", ["7", "name:007"]);
        says("0065", ["number:65", "name:0065"]);
        says("000000000007", ["7", "hash:000000000007"]);
        let [number, name] = ["number:65", "name:A"].map(|text| Key::parse(text).unwrap());
        assert!(number.key == name.key && number.form.conflicts_with(name.form));
        assert_ne!(Key::parse("name:007"), Key::parse("7"));
        for none in ["", "number:", "number:x", "name:", "a\0b", "99999999999999999999"] {
            assert!(Key::parse(none).is_err(), "{none}");
        }
    }

    #[test]
    fn a_key_can_be_written_without_a_form() {
        for text in ["whichever:27713", "whichever:Al", "whichever:name:Al", "whichever:number:27713"] {
            assert_eq!(Key::parse(text), Ok(UntypedKey { key: Key(27_713), form: Form::Unknown }), "{text}");
        }
        assert_eq!(Key::parse("whichever:*"), Key::parse("whichever:42"));
        for none in ["whichever:", "whichever:name:", "whichever:007", "whichever:whichever:7", "whichever:ninebytes"] {
            assert!(Key::parse(none).is_err(), "{none}");
        }
    }

    /// A key has at most one text without a prefix, and reads back from how it is shown.
    #[test]
    fn no_two_texts_without_a_prefix_are_one_key() {
        let check = |key: Key| {
            assert_eq!(Key::parse(&key.to_string()).map(Key::from), Ok(key), "{key}");
            let name = std::str::from_utf8(&key.0.to_le_bytes()).map(|text| text.trim_end_matches('\0').to_string());
            let by_name = name.is_ok_and(|name| !is_digits(&name) && Key::parse(&name).map(Key::from) == Ok(key));
            assert!(!(by_name && Key::parse(&key.0.to_string()).is_ok()), "{key}");
        };
        (0..=u64::from(u16::MAX)).map(Key).for_each(check);
        let mut state = 2013u64;
        for _ in 0..2_000 {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let random = Key(state).mix();
            check(Key(random));
            // The same with printable bytes, at each length.
            let text: Vec<u8> = random.to_le_bytes().iter().map(|byte| b' ' + byte % 95).collect();
            (1..=8).for_each(|len| check(Key::name(std::str::from_utf8(&text[..len]).unwrap()).unwrap()));
        }
    }

    #[test]
    fn keys_of_a_group_share_a_shard_and_groups_are_spread() {
        for group in [0, 1, 2, 77, 4096, u32::MAX] {
            for member in [0, 1, 9_999, u32::MAX] {
                let key = Key::near(group, member);
                assert_eq!((key.group(), key.member()), (group, member));
                assert_eq!(shard_of(key), shard_of(Key::near(group, 0)));
                assert_eq!(Key::parse(&format!("group:{group}/{member}")).map(Key::from), Ok(key));
            }
        }
        // Devices own ranges of shards, and assign them to their workers round-robin.
        let shards: Vec<usize> = (0..400).map(|group| shard_of(Key::near(group, 0))).collect();
        for part in 0..4 {
            let in_run = shards.iter().filter(|shard| *shard / (SHARDS / 4) == part).count();
            let in_turn = shards.iter().filter(|shard| *shard % 4 == part).count();
            assert!((90..=110).contains(&in_run) && (90..=110).contains(&in_turn), "{in_run} and {in_turn} of 400");
        }
        assert!(Key::parse("group:3/x").unwrap_err().contains("`group:3/17`"));
        assert_eq!(Key::parse("group:3").map(Key::from), Ok(Key::name("group:3").unwrap()));
    }

    #[test]
    fn keys_are_shown_as_what_they_most_likely_are() {
        let shown = |key: &str| Key::parse(key).unwrap().key.to_string();
        for same in ["JFK", "42", "12345", "Zoë", "name:007", "name:00012345", "number:65", "two w"] {
            assert_eq!(shown(same), same);
        }
        assert_eq!([shown("k"), shown("name:12"), shown("number:16961")], ["number:107", "12849", "AB"]);
    }
}
