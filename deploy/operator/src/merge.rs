//! Merges JSON objects, and compares them with the objects that an API server returns.

use serde_json::Value;

/// Merges `more` into `base`. Objects are merged by key, and lists of named items by name. Any other value is replaced.
pub fn merge(base: &mut Value, more: &Value) {
    match (base, more) {
        (Value::Object(base), Value::Object(more)) => {
            for (key, value) in more {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(more)) if is_named(base) && is_named(more) => {
            for value in more {
                match base.iter_mut().find(|one| one["name"] == value["name"]) {
                    Some(one) => merge(one, value),
                    None => base.push(value.clone()),
                }
            }
        }
        (base, more) => *base = more.clone(),
    }
}

fn is_named(list: &[Value]) -> bool {
    !list.is_empty() && list.iter().all(|one| one["name"].is_string())
}

/// Returns whether `actual` contains everything in `wanted`. Extra fields are allowed, because an API server adds
/// defaults.
pub fn has(actual: &Value, wanted: &Value) -> bool {
    match (actual, wanted) {
        (Value::Object(actual), Value::Object(wanted)) => {
            wanted.iter().all(|(key, value)| actual.get(key).is_some_and(|actual| has(actual, value)))
        }
        (Value::Array(actual), Value::Array(wanted)) => {
            actual.len() == wanted.len() && actual.iter().zip(wanted).all(|(actual, wanted)| has(actual, wanted))
        }
        (actual, wanted) => actual == wanted,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_named_is_merged_by_name() {
        let mut pod =
            json!({"containers": [{"name": "ringhold", "env": [{"name": "A", "value": "1"}], "args": ["a", "b"]}]});
        let more = json!({
            "containers": [{"name": "ringhold", "env": [{"name": "B", "value": "2"}], "args": ["c"]}, {"name": "sidecar"}],
            "tolerations": [{"key": "gpu"}],
        });
        merge(&mut pod, &more);
        let env = json!([{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]);
        let containers = json!([{"name": "ringhold", "env": env, "args": ["c"]}, {"name": "sidecar"}]);
        assert_eq!(pod, json!({"containers": containers, "tolerations": [{"key": "gpu"}]}));
    }

    #[test]
    fn defaults_of_the_api_server_are_no_difference() {
        let wanted = json!({"ports": [{"port": 7420}], "selector": {"a": "b"}});
        assert!(has(
            &json!({"ports": [{"port": 7420, "protocol": "TCP"}], "selector": {"a": "b"}, "type": "x"}),
            &wanted
        ));
        assert!(!has(&json!({"ports": [], "selector": {"a": "b"}}), &wanted));
        assert!(!has(&json!({"ports": [{"port": 7421}], "selector": {"a": "b"}}), &wanted));
    }
}
