package serde

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/internal/schemaid"
)

// Part is the key or the value of a record.
type Part = schemaid.Part

// The parts of a record.
const (
	Key   = schemaid.Key
	Value = schemaid.Value
)

// numberBytes is the size of a 64-bit number. Every positive one from 2^24 to 2^55 starts like a schema ID.
const numberBytes = 8

// Reference is the schema that a key or value appears to name. Binary data can start like an ID by chance, and decoding
// it could then show another topic's record. Its methods are the rule by which every tool tells the two apart.
//
// Their argument subjectStatus is the HTTP status of CheckSubject. It matters only if NeedsSubject is true.
type Reference struct {
	ID      string // or the GUID
	Payload []byte // the input for format.Schema.Decode

	isDoubtful bool // ordinary binary data often has this form
	isBareKey  bool // the ID is at the start of a key
}

// Split returns the Reference in a key or value, if it has one. header is the record's last KeyHeader or ValueHeader,
// or nil. Together with Fetch, it replaces a Decoder for callers that cannot wait for the registry while they hold a
// record.
func Split(part Part, data, header []byte) (_ Reference, found bool) {
	id, payload, err := split(data, header)
	if err != nil {
		return Reference{}, false
	}
	isPrefix := header == nil
	return Reference{
		ID: id.String(), Payload: payload,
		// Any 16 bytes after a 1 are a GUID, and many binary formats start with that version number.
		isDoubtful: isPrefix && (len(data) == numberBytes || id.IsGUID()),
		isBareKey:  isPrefix && part == Key,
	}, true
}

// NeedsSubject reports whether the other methods depend on the topic's subject.
func (r Reference) NeedsSubject() bool { return r.isDoubtful || r.isBareKey }

// IsChance reports whether the data must be shown as it is, without an attempt to decode it. That could succeed.
func (r Reference) IsChance(subjectStatus int) bool {
	return r.isDoubtful && (subjectStatus == http.StatusNotFound || subjectStatus == http.StatusForbidden)
}

// HidesFailure reports whether data that cannot be decoded is to be shown without an error. Keys are often binary, so
// that is no fault unless the topic has a subject for them. One that can be decoded has a subject with another name.
func (r Reference) HidesFailure(subjectStatus int) bool {
	return r.isBareKey && subjectStatus == http.StatusNotFound
}

// CheckSubject succeeds if the registry has the subject for a part of a topic's records, even a soft-deleted one.
func CheckSubject(ctx context.Context, client *sr.Client, topic string, part Part) error {
	path := subjectPath(schemaid.TopicName.Subjects(topic, part).Name) + "/versions"
	return client.Do(sr.WithParams(ctx, sr.ShowDeleted), http.MethodGet, path, nil, nil)
}

// subjectPath also escapes dots, because ".." is a valid subject.
func subjectPath(name string) string {
	return "/subjects/" + strings.ReplaceAll(url.PathEscape(name), ".", "%2E")
}
