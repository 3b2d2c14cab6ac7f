//! The processor cores that a device's threads run on.

use std::fmt;
use std::ops::RangeInclusive;

use toml::de::DeValue;

use super::rule::{Rule, quoted};

/// The CPU affinity of a device's threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cores {
    /// On a machine with several NUMA nodes, the cores of one NUMA node.
    Auto,
    /// All cores that the node may use.
    Any,
    These(CoreList),
}

/// A list of cores in Linux's format, such as `0-3,8`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreList(Vec<RangeInclusive<u32>>);

impl CoreList {
    /// Parses a list. An empty text gives an empty list, and a malformed one gives `None`.
    pub fn parse(text: &str) -> Option<CoreList> {
        let each = text.trim().split(',').filter(|part| !part.is_empty()).map(|part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (u32, u32) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
            (first <= last).then_some(first..=last)
        });
        each.collect::<Option<_>>().map(CoreList)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, core: u32) -> bool {
        self.0.iter().any(|range| range.contains(&core))
    }

    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().cloned().flatten()
    }

    /// Returns the cores that are in both lists.
    #[must_use]
    pub fn and(&self, other: &CoreList) -> CoreList {
        let mut both: Vec<RangeInclusive<u32>> = Vec::new();
        for core in self.iter().filter(|core| other.contains(*core)) {
            match both.last_mut().filter(|range| *range.end() + 1 == core) {
                Some(range) => *range = *range.start()..=core,
                None => both.push(core..=core),
            }
        }
        CoreList(both)
    }
}

impl fmt::Display for CoreList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, range) in self.0.iter().enumerate() {
            let comma = if number == 0 { "" } else { "," };
            match range.start() == range.end() {
                true => write!(f, "{comma}{}", range.start())?,
                false => write!(f, "{comma}{}-{}", range.start(), range.end())?,
            }
        }
        Ok(())
    }
}

/// `"auto"`, `"off"`, or a list.
#[derive(Clone, Copy)]
pub struct CoresRule;

/// The upper bound on core numbers.
const CORES_MAX: u32 = 1_024;

impl Rule<Cores> for CoresRule {
    fn text(&self) -> String {
        "\"auto\", \"off\" or a list of cores such as \"0-7,16\"".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Cores, Option<String>> {
        if let DeValue::Integer(number) = found {
            return Err(Some(quoted(number.as_str())));
        }
        match found.as_str() {
            Some("auto") => Ok(Cores::Auto),
            Some("off") => Ok(Cores::Any),
            Some(text) => CoreList::parse(text).map(Cores::These).ok_or(None),
            None => Err(None),
        }
    }

    fn check(&self, value: &Cores) -> Result<(), String> {
        match value {
            Cores::These(list) if list.is_empty() => Err(quoted("auto")),
            Cores::These(list) if list.0.iter().any(|range| *range.end() >= CORES_MAX) => {
                Err(format!("cores below {CORES_MAX}"))
            }
            _ => Ok(()),
        }
    }

    fn write(&self, value: &Cores) -> Option<String> {
        Some(quoted(&match value {
            Cores::Auto => "auto".into(),
            Cores::Any => "off".into(),
            Cores::These(list) => list.to_string(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_and_written_as_the_system_does() {
        let list = |text| CoreList::parse(text).unwrap();
        assert_eq!(list("0-3,8,10-11").to_string(), "0-3,8,10-11");
        assert_eq!(list("0-3,8,10-11").iter().collect::<Vec<_>>(), [0, 1, 2, 3, 8, 10, 11]);
        assert_eq!(list("0-15").and(&list("4-7,12-20")).to_string(), "4-7,12-15");
        assert!(list("0-3").and(&list("4")).is_empty() && list("\n").is_empty());
        for wrong in ["3-0", "a", "1-", "-1", "1;2", "0x1"] {
            assert_eq!(CoreList::parse(wrong), None, "{wrong}");
        }
    }
}
