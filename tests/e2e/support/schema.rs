//! Validates responses against our OpenAPI file, for the subset of JSON Schema that it uses.

use serde_json::Value;

/// The OpenAPI document that a node serves.
#[derive(Debug)]
pub(crate) struct OpenApiSpec(pub(crate) Value);

impl OpenApiSpec {
    /// Validates `value` against `schema`. `path` locates the value in error messages.
    pub(crate) fn check(&self, schema: &Value, value: &Value, path: &str) -> Result<(), String> {
        let mismatch = |reason: &str| Err(format!("{path}: {reason}: {value} is not {schema}"));
        if let Some(name) = schema["$ref"].as_str() {
            let target = self.0.pointer(name.trim_start_matches('#'));
            return self.check(target.expect(name), value, path);
        }
        for part in schema["allOf"].as_array().into_iter().flatten() {
            self.check(part, value, path)?;
        }
        if let Some(choices) = schema["anyOf"].as_array()
            && !choices.iter().any(|choice| self.check(choice, value, path).is_ok())
        {
            return mismatch("no anyOf match");
        }
        if let Some(variants) = schema["enum"].as_array()
            && !variants.contains(value)
        {
            return mismatch("not in the enum");
        }
        let types = match &schema["type"] {
            Value::Null => Vec::new(),
            Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
            single => vec![single.as_str().expect("a type")],
        };
        if !types.is_empty() && !types.iter().any(|kind| has_type(value, kind)) {
            return mismatch("wrong type");
        }
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if value.get(name).is_none() {
                return mismatch(&format!("{name} is missing"));
            }
        }
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            if let Some(value) = value.get(name) {
                self.check(schema, value, &format!("{path}.{name}"))?;
            }
        }
        let items = &schema["items"];
        let elements = value.as_array().into_iter().flatten();
        if !items.is_null() {
            elements
                .enumerate()
                .try_for_each(|(i, value)| self.check(items, value, &format!("{path}[{i}]")))?;
        }
        Ok(())
    }
}

fn has_type(value: &Value, kind: &str) -> bool {
    match kind {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("there is no type {other}"),
    }
}
