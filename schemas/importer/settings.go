package importer

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

// Setting is an option of a subject, or of the tenant if the subject is empty.
type Setting struct {
	Name           string // of the field in a PUT
	Values         []string
	path, getField string
}

// The values of Mode.
const (
	modeReadOnly  = "READONLY"
	ModeReadWrite = "READWRITE"
	ModeImport    = "IMPORT"
)

// The settings.
var (
	Level = Setting{"compatibility", []string{
		"FULL", "BACKWARD", "FORWARD", "FULL_TRANSITIVE", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "NONE",
	}, "/config", "compatibilityLevel"}
	Mode = Setting{"mode", []string{modeReadOnly, ModeReadWrite, ModeImport}, "/mode", "mode"}
)

func (s *Setting) pathOf(subject string) string {
	if subject == "" {
		return s.path
	}
	return s.path + "/" + escape(subject)
}

// escape returns a subject as a path segment. The client would resolve the segments "." and "..".
func escape(subject string) string {
	if strings.Trim(subject, ".") == "" {
		return strings.ReplaceAll(subject, ".", "%2E")
	}
	return url.PathEscape(subject)
}

// VersionsPath returns the path of a subject's versions.
func VersionsPath(subject string) string { return "/subjects/" + escape(subject) + "/versions" }

// Get returns the value, which is empty if the subject inherits it, and all fields of the response.
func (s *Setting) Get(
	ctx context.Context, c *sr.Client, subject string,
) (value string, fields map[string]any, _ error) {
	err := c.Do(ctx, http.MethodGet, s.pathOf(subject), nil, &fields)
	value, _ = fields[s.getField].(string)
	return value, fields, Ignore(err, sr.ErrSubjectNotFound, sr.ErrSubjectLevelCompatibilityNotConfigured,
		sr.ErrSubjectLevelModeNotConfigured)
}

// Set stores a value. An empty one restores the inherited value.
func (s *Setting) Set(ctx context.Context, c *sr.Client, subject, value string) error {
	if value == "" {
		return Ignore(c.Do(ctx, http.MethodDelete, s.pathOf(subject), nil, nil), sr.ErrSubjectNotFound)
	}
	return c.Do(ctx, http.MethodPut, s.pathOf(subject), map[string]string{s.Name: value}, nil)
}

// Ignore returns nil if err is a response with one of the codes.
func Ignore(err error, codes ...*sr.Error) error {
	if e, ok := errors.AsType[*sr.ResponseError](err); ok && slices.Contains(codes, e.SchemaError()) {
		return nil
	}
	return err
}
