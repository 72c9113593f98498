package serde

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/schemas/format"
)

// Split returns the schema ID or GUID of a key or value, or "" if it has none, and the input for format.Schema.Decode.
// Together with Load, it replaces a Decoder for callers that cannot wait for the registry while they hold a record.
func Split(data, header []byte) (id string, payload []byte) {
	id, _, payload = split(data, header)
	return id, payload
}

// Load fetches and parses the schema with an ID or GUID. size is the length of its text, including its references.
func Load(ctx context.Context, client *sr.Client, id string) (schema *format.Schema, size int, err error) {
	d := NewDecoder(client)
	c := d.lookUp(ctx, id, strings.Contains(id, "-"))
	return c.schema, d.cacheBytes, c.err
}
