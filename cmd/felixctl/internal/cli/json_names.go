package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// apiFieldNames maps the control API's field names to those that all felixctl commands print.
var apiFieldNames = map[string]string{
	"shard": "partition", "shards": "partitions", "replication_factor": "replicas", "generation": "leader_epoch",
}

// encodeResult is EncodeJSON for a command's result, which may contain shards and caches of the control API.
func encodeResult(v any, prefix string) ([]byte, error) {
	text, err := EncodeJSON(v, "", "")
	if err != nil {
		return nil, err
	}
	renamed, err := renameAPIFields(text)
	if err != nil {
		return nil, err
	}
	return EncodeJSON(renamed, prefix, "  ")
}

// renameAPIFields applies apiFieldNames to each object in compact JSON that has a tenant and a namespace, and replaces
// its "stream" with "topic" or "cache". It preserves the order of fields.
func renameAPIFields(text json.RawMessage) (json.RawMessage, error) {
	isObject, isArray := text[0] == '{', text[0] == '['
	if !isObject && !isArray || !bytes.Contains(text, []byte(`"tenant_id":`)) {
		return text, nil
	}
	var shard apitypes.ShardName
	isResource := isObject && json.Unmarshal(text, &shard) == nil && shard.TenantID != "" && shard.Namespace != ""
	d := json.NewDecoder(bytes.NewReader(text))
	if _, err := d.Token(); err != nil {
		return nil, err
	}
	var members [][]byte
	for d.More() {
		var key string
		if isObject {
			token, err := d.Token()
			if err != nil {
				return nil, err
			}
			key, _ = token.(string)
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}
		value, err := renameAPIFields(value)
		switch {
		case err != nil:
			return nil, err
		case !isResource:
		case key == "stream" && shard.Kind == "cache":
			key = "cache"
		case key == "stream":
			key, value = "topic", quoteJSON(NameOf(shard))
		default:
			key = cmp.Or(apiFieldNames[key], key)
		}
		if isObject {
			value = fmt.Appendf(nil, "%s:%s", quoteJSON(key), value)
		}
		members = append(members, value)
	}
	return slices.Concat(text[:1], bytes.Join(members, []byte(",")), text[d.InputOffset():]), nil
}

func quoteJSON(s string) []byte {
	text, _ := EncodeJSON(s, "", "") // encoding a string cannot fail
	return text
}
