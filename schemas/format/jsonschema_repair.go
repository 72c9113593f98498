package format

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Drafts are numbered as in the library.
const (
	draft4    = 4
	draft7    = 7
	draft2019 = 2019
)

var (
	drafts = map[string]int{
		"draft-04/schema": draft4, "draft-06/schema": 6, "draft-07/schema": draft7,
		"draft/2019-09/schema": draft2019, "draft/2020-12/schema": 2020,
	}
	anchorSyntax = regexp.MustCompile(`^[A-Za-z][-A-Za-z0-9._]*$`)
	unescapeKey  = strings.NewReplacer("~1", "/", "~0", "~")
)

// jsonRepair rewrites the violations of the meta-schema that Confluent tolerates, so that the library accepts them.
// Confluent does not validate a schema against its meta-schema. It fails only on a keyword that it reads and cannot
// convert. The repair leaves those keywords for the library to reject.
type jsonRepair struct {
	// pointers holds the keys of the JSON pointer of each reference. Each is tried in every document.
	pointers map[string][]string
	mentions map[string]bool // the keys in any pointer
	ids      map[string]bool // the IDs of the current document
}

// repairJSONSchemas modifies a schema and its references in place.
func repairJSONSchemas(documents []any) {
	r := jsonRepair{pointers: map[string][]string{}, mentions: map[string]bool{}}
	r.collectPointers(documents)
	pointers := slices.Sorted(maps.Keys(r.pointers))
	for _, document := range documents {
		root, ok := document.(map[string]any)
		if !ok {
			continue
		}
		r.copyDefinitions(root)
		r.ids = map[string]bool{}
		draft := selectDraft(root, draft7, true)
		r.repair(root, draft, jsonRootURL)
		// A reference can also point below an unknown keyword, as into OpenAPI's "components".
		r.ids = nil
		for _, pointer := range pointers {
			if target, ok := follow(root, r.pointers[pointer]).(map[string]any); ok {
				r.repair(target, selectDraft(target, draft, false), "")
			}
		}
	}
}

func (r *jsonRepair) collectPointers(v any) {
	for _, item := range as[[]any](v) {
		r.collectPointers(item)
	}
	for _, item := range as[map[string]any](v) {
		r.collectPointers(item)
	}
	_, fragment, _ := strings.Cut(as[string](as[map[string]any](v)["$ref"]), "#")
	pointer, _ := url.PathUnescape(fragment)
	if !strings.HasPrefix(pointer, "/") {
		return
	}
	keys := strings.SplitN(pointer[1:], "/", maxDepth+1)
	for i := range keys {
		keys[i] = unescapeKey.Replace(keys[i])
		r.mentions[keys[i]] = true
	}
	// Index by the decoded keys, so that many spellings of one pointer cause one repair.
	r.pointers[fmt.Sprintf("%q", keys)] = keys
}

func follow(v any, keys []string) any {
	for _, key := range keys {
		switch container := v.(type) {
		case map[string]any:
			v = container[key]
		case []any:
			i, _ := strconv.Atoi(key)
			if i < 0 || i >= len(container) || strconv.Itoa(i) != key {
				return nil
			}
			v = container[i]
		default:
			return nil
		}
	}
	return v
}

// copyDefinitions lets "#/$defs/a" refer to the member "a" of "definitions".
func (r *jsonRepair) copyDefinitions(root map[string]any) {
	for _, keys := range r.pointers {
		if len(keys) < 2 || keys[0] != "$defs" || follow(root, keys[:2]) != nil {
			continue
		}
		definition := follow(root, []string{"definitions", keys[1]})
		if definition != nil && root["$defs"] == nil {
			root["$defs"] = map[string]any{}
		}
		if defs, ok := root["$defs"].(map[string]any); ok && definition != nil {
			defs[keys[1]], _ = readJSON(string(appendJSON(nil, definition)), maxDepth)
		}
	}
}

// selectDraft returns the draft of s, and removes a "$schema" that does not select one.
func selectDraft(s map[string]any, inherited int, isRoot bool) int {
	uri, ok := s["$schema"].(string)
	if !ok {
		return inherited
	}
	_, path, _ := strings.Cut(strings.TrimSuffix(uri, "#"), "://json-schema.org/")
	if path == "schema" {
		// The library takes this for the latest draft, and Confluent for draft 4.
		path = "draft-04/schema"
	}
	draft := drafts[path]
	if draft == 0 || !isRoot && s[idKeyword(draft)] == nil {
		delete(s, "$schema")
		return inherited
	}
	s["$schema"] = "http://json-schema.org/" + path
	return draft
}

func idKeyword(draft int) string {
	if draft == draft4 {
		return "id"
	}
	return "$id"
}

// repair fixes s and its subschemas. base is the URL of the enclosing schema.
func (r *jsonRepair) repair(s map[string]any, draft int, base string) {
	base = r.repairID(s, draft, base)
	if draft < draft2019 {
		r.dropUnread(s)
	}
	subschema := func(v any) any {
		if object, ok := v.(map[string]any); ok {
			r.repair(object, selectDraft(object, draft, false), base)
		}
		if allowed, ok := v.(bool); ok && draft == draft4 {
			// Draft 4 has no boolean schemas.
			if allowed {
				return map[string]any{}
			}
			return map[string]any{"not": map[string]any{}}
		}
		return v
	}
	// The order is fixed, so that every node keeps the same one of two equal IDs.
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if isIgnored(s, key, draft) {
			delete(s, key)
			continue
		}
		switch key {
		case "additionalProperties", "additionalItems":
			subschema(s[key]) // may be a boolean in every draft
		case "not", "if", "then", "else", "items", "prefixItems", "allOf", "anyOf", "oneOf", "contains",
			"propertyNames", "unevaluatedItems", "unevaluatedProperties", "contentSchema":
			list := as[[]any](s[key])
			for i := range list {
				list[i] = subschema(list[i])
			}
			s[key] = subschema(s[key])
		case "properties", "patternProperties", "definitions", "$defs", "dependentSchemas", "dependencies",
			"dependentRequired":
			members := as[map[string]any](s[key])
			for _, name := range slices.Sorted(maps.Keys(members)) {
				members[name] = withoutDuplicates(subschema(members[name]))
				if key == "dependencies" && isEmptyList(members[name]) {
					delete(members, name)
				}
			}
		case "required", "enum", "type":
			s[key] = withoutDuplicates(s[key])
		}
	}
	repairEmptyLists(s)
}

// repairID removes an ID that the library would reject, and returns the base URL of the subschemas of s.
func (r *jsonRepair) repairID(s map[string]any, draft int, base string) string {
	if r.ids == nil {
		return base // a second visit would take every ID for a duplicate
	}
	key := idKeyword(draft)
	id := as[string](s[key])
	location, fragment, _ := strings.Cut(id, "#")
	if draft >= draft2019 && fragment != "" {
		s[key], fragment = location, ""
	}
	base = resolveURL(base, location)
	identity := base + "#" + fragment
	if id != "" && r.ids[identity] {
		delete(s, key)
	}
	r.ids[identity] = true
	return base
}

// dropUnread removes what Confluent does not read before draft 2019-09: the keywords next to "$ref", and the
// definitions that no reference uses.
func (r *jsonRepair) dropUnread(s map[string]any) {
	if _, ok := s["$ref"].(string); ok {
		kept := []string{"$ref", "$schema", "$id", "id", "title", "description", "definitions", "$defs"}
		maps.DeleteFunc(s, func(key string, v any) bool { return !slices.Contains(kept, key) && !r.mayUse(key, v) })
	}
	maps.DeleteFunc(as[map[string]any](s["definitions"]), func(key string, v any) bool { return !r.mayUse(key, v) })
}

// mayUse reports whether a reference can lead into the member key of an object, by a pointer or by an ID.
func (r *jsonRepair) mayUse(key string, v any) bool {
	switch v.(type) {
	case map[string]any, []any, bool:
		return r.mentions[key] || hasID(v)
	default:
		return false
	}
}

func hasID(v any) bool {
	for key, item := range as[map[string]any](v) {
		isID := (key == "$id" || key == "id") && is[string](item)
		if isID || hasID(item) {
			return true
		}
	}
	return slices.ContainsFunc(as[[]any](v), hasID)
}

// isIgnored reports whether the keyword key of s is invalid in a way that Confluent tolerates, or has no effect.
func isIgnored(s map[string]any, key string, draft int) bool {
	v := s[key]
	number, err := as[json.Number](v).Float64()
	isNumber, modern := err == nil, draft >= draft2019
	switch key {
	case "examples", "$comment", "contentEncoding", "contentMediaType", "$vocabulary":
		return true
	case "definitions":
		return !is[map[string]any](v)
	case "dependencies":
		return modern
	case "$id":
		return modern && !is[string](v)
	case "$anchor":
		return !anchorSyntax.MatchString(as[string](v))
	case "$recursiveAnchor":
		return draft != draft2019 || !is[bool](v)
	case "then", "else":
		return modern && s["if"] == nil
	case "minContains", "maxContains":
		return s["contains"] == nil
	case "exclusiveMinimum":
		return draft == draft4 && is[bool](v) && s["minimum"] == nil
	case "exclusiveMaximum":
		return draft == draft4 && is[bool](v) && s["maximum"] == nil
	case "multipleOf":
		return isNumber && (number < 0 || modern && number == 0)
	case "minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties":
		isFraction := number != float64(int64(number))
		return isNumber && (number < 0 || modern && isFraction)
	}
	return false
}

func isEmptyList(v any) bool { return is[[]any](v) && len(as[[]any](v)) == 0 }

// repairEmptyLists replaces empty lists with keywords that have the same meaning.
func repairEmptyLists(s map[string]any) {
	for _, key := range []string{"required", "allOf", "prefixItems", "items", "anyOf", "oneOf", "enum", "type"} {
		if !isEmptyList(s[key]) {
			continue
		}
		delete(s, key)
		switch key {
		case "anyOf", "oneOf", "enum", "type":
			s["not"] = map[string]any{} // no value is allowed
		case "items":
			// The schema for additional items applies to all. Copying it would double its size at each level.
			switch rest := s["additionalItems"].(type) {
			case map[string]any:
				s["items"] = rest
			case bool:
				if !rest {
					s["maxItems"] = json.Number("0")
				}
			}
			delete(s, "additionalItems")
		}
	}
}

// withoutDuplicates removes the repeated items of v, if it is a list.
func withoutDuplicates(v any) any {
	list, ok := v.([]any)
	if !ok {
		return v
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(list, func(item any) bool {
		text := string(appendJSON(nil, item))
		repeated := seen[text]
		seen[text] = true
		return repeated
	})
}
