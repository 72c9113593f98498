package serde

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/schemas/format"
)

// Unparsed is a schema's text with that of its references. Parsing can take far more memory than fetching, so a server
// limits the two separately.
type Unparsed struct {
	id      int // 0 unless it is the result of FetchVersion
	stored  sr.Schema
	sources []format.Source
}

// Fetch reads the schema with an ID or GUID from the registry.
func Fetch(ctx context.Context, client *sr.Client, id string) (*Unparsed, error) {
	var stored sr.Schema
	if err := client.Do(ctx, "GET", schemaPath(id), nil, &stored); err != nil {
		return nil, err
	}
	return (&loader{client: client, maxBytes: format.MaxBytes}).fetch(ctx, 0, stored)
}

// FetchVersion reads a version of a subject from the registry, or the latest one if version is -1.
func FetchVersion(ctx context.Context, client *sr.Client, subject string, version int) (*Unparsed, error) {
	stored, err := client.SchemaByVersion(ctx, subject, version)
	if err != nil {
		return nil, err
	}
	return (&loader{client: client, maxBytes: format.MaxBytes}).fetch(ctx, stored.ID, stored.Schema)
}

// Parse parses the schema with format.ParseLenient.
func (u *Unparsed) Parse() (*format.Schema, error) {
	return format.ParseLenient(format.Type(u.stored.Type.String()), u.stored.Schema, u.sources)
}

// NewEncoder parses a result of FetchVersion, and returns its Encoder.
func (u *Unparsed) NewEncoder() (*Encoder, error) {
	schema, err := u.Parse()
	return &Encoder{appendPrefix(nil, u.id), schema}, err
}

// fingerprint identifies the result of Parse in any registry and subject, in which its ID and version may differ.
func (u *Unparsed) fingerprint(schema *format.Schema) string {
	const digestBytes = 16
	_, normal := schema.Canonical()
	sources := slices.SortedFunc(slices.Values(u.sources), func(a, b format.Source) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Text, b.Text))
	})
	digest := sha256.Sum256(fmt.Appendf(nil, "%s %q %q", schema.Type(), normal, sources))
	return hex.EncodeToString(digest[:digestBytes])
}

func appendPrefix(dst []byte, id int) []byte {
	return binary.BigEndian.AppendUint32(append(dst, 0), uint32(id))
}
