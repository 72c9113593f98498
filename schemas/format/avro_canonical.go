package format

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// canonicalForm prints types so that those that Confluent considers equivalent have equal text.
type canonicalForm struct {
	defined map[string]bool
	// shallow selects the form that Java uses to compare two definitions of one name. It has no docs or aliases, and
	// refers to other named types without defining them.
	shallow bool
}

// canonical returns the self-contained text of t. It defines each named type once and does not expand aliases, so
// its size is linear in that of the sources and their qualified names.
func (t *avroType) canonical(shallow bool) string {
	return string(appendJSON(nil, canonicalForm{map[string]bool{}, shallow}.ofType(t)))
}

func (c canonicalForm) ofType(t *avroType) any {
	if t.kind == "union" {
		branches := []any{}
		for _, branch := range t.branches {
			branches = append(branches, c.ofType(branch))
		}
		return branches
	}
	nested := c.shallow && len(c.defined) > 0
	if t.name != "" && (nested || c.defined[t.name]) {
		return t.name
	}
	// Java drops a reserved attribute where it has no meaning, such as the doc of an array.
	v := properties(t.attributes,
		"type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "size", "symbols")
	v["type"] = t.kind
	if t.name != "" {
		c.defined[t.name] = true
		v["name"], v["namespace"] = t.name, ""
		c.addDocAndAliases(v, t.attributes, t.relativeAlias)
	}
	switch t.kind {
	case "record":
		fields := []any{}
		for _, f := range t.fields {
			fields = append(fields, c.ofField(f))
		}
		v["fields"] = fields
	case "enum":
		v["symbols"] = t.attributes["symbols"]
		if _, ok := v["default"].(string); !ok || c.shallow {
			delete(v, "default")
		}
	case "fixed":
		v["size"] = t.number("size")
	case "array", "map":
		v[t.elementKey()] = c.ofType(t.element)
	}
	if len(v) == 1 {
		return t.kind
	}
	return v
}

func (c canonicalForm) ofField(f avroField) any {
	v := properties(f.attributes, "type", "doc", "aliases", "order")
	v["type"] = c.ofType(f.typ)
	if order := strings.ToLower(as[string](f.attributes["order"])); order != "" && order != "ascending" {
		v["order"] = order
	}
	c.addDocAndAliases(v, f.attributes, func(alias string) string { return alias })
	return v
}

func (c canonicalForm) addDocAndAliases(v, attributes map[string]any, spell func(alias string) string) {
	if c.shallow {
		return
	}
	if doc, ok := attributes["doc"].(string); ok {
		v["doc"] = doc
	}
	var aliases []string
	for _, alias := range as[[]any](attributes["aliases"]) {
		aliases = append(aliases, spell(as[string](alias)))
	}
	slices.Sort(aliases)
	for _, alias := range slices.Compact(aliases) {
		v["aliases"] = append(as[[]any](v["aliases"]), alias)
	}
}

// properties returns the canonical values of the attributes that are not reserved.
func properties(attributes map[string]any, reserved ...string) map[string]any {
	v := map[string]any{}
	for key, value := range attributes {
		if !slices.Contains(reserved, key) {
			v[key] = canonicalValue(value)
		}
	}
	return v
}

func canonicalValue(v any) any {
	switch v := v.(type) {
	case map[string]any:
		return properties(v)
	case []any:
		items := make([]any, len(v))
		for i, item := range v {
			items[i] = canonicalValue(item)
		}
		return items
	case json.Number:
		// Java reads a number with a fraction or exponent as a double, so a generated class has 1.5 for 1.50.
		if f, err := v.Float64(); err == nil && strings.ContainsAny(string(v), ".eE") {
			return json.Number(strconv.FormatFloat(f, 'e', -1, 64))
		}
	}
	return v
}
