package serde

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"
)

// ErrNoSuchVersion means that no version of a subject has a fingerprint.
var ErrNoSuchVersion = errors.New("no version of the subject has the schema")

// Versions finds the version of a subject that has the schema with which a record was decoded. It compares the schemas
// themselves, because another registry or subject has other IDs and version numbers. It is not safe for concurrent use.
type Versions struct {
	client  *sr.Client
	subject string

	isListed bool
	unread   []int               // in ascending order
	numbers  map[string]int      // of the versions that were read, by fingerprint
	encoders map[string]*Encoder // that were asked for, by fingerprint
}

// NewVersions returns the Versions of a subject. It sends no request.
func NewVersions(client *sr.Client, subject string) *Versions {
	return &Versions{client: client, subject: subject, numbers: map[string]int{}, encoders: map[string]*Encoder{}}
}

// Encoder returns the Encoder of the latest version with a Decoded.Fingerprint. That may be soft-deleted, because its
// records can still be decoded.
func (v *Versions) Encoder(ctx context.Context, fingerprint string) (*Encoder, error) {
	if e := v.encoders[fingerprint]; e != nil {
		return e, nil
	}
	ctx = sr.WithParams(ctx, sr.ShowDeleted)
	if err := v.search(ctx, fingerprint); err != nil {
		return nil, err
	}
	e, err := NewEncoder(ctx, v.client, v.subject, v.numbers[fingerprint])
	if err != nil {
		return nil, err
	}
	v.encoders[fingerprint] = e
	return e, nil
}

// search reads versions until it has the number for fingerprint. It keeps no schema, because there can be thousands.
func (v *Versions) search(ctx context.Context, fingerprint string) error {
	if !v.isListed {
		if err := v.client.Do(ctx, http.MethodGet, subjectPath(v.subject)+"/versions", nil, &v.unread); err != nil {
			return err
		}
		slices.Sort(v.unread)
		v.isListed = true
	}
	for v.numbers[fingerprint] == 0 {
		if len(v.unread) == 0 {
			return ErrNoSuchVersion
		}
		number := v.unread[len(v.unread)-1]
		unparsed, err := FetchVersion(ctx, v.client, v.subject, number)
		if err != nil {
			return err
		}
		v.unread = v.unread[:len(v.unread)-1]
		schema, err := unparsed.Parse()
		if err != nil {
			continue // no record can have been decoded with it
		}
		if found := unparsed.fingerprint(schema); v.numbers[found] == 0 {
			v.numbers[found] = number
		}
	}
	return nil
}
