package importer

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/schemas/format"
)

// checkVersion1 rejects an import that would stop halfway because the target has not finalized metadata version 2.
func (m *Import) checkVersion1(ctx context.Context) error {
	if m.Partial || !m.targetIsVersion1(ctx) {
		return nil
	}
	for _, v := range m.source.versions {
		switch existing := m.target.byKey[v.versionKey]; {
		case existing != nil && existing.id == v.id:
		case existing != nil || v.archived || m.diverged[v.subject]:
			m.problems.addf(v.subject, "%s would have to be archived", v)
		case m.target.byID[v.id] == nil && !m.parsesInVersion1(v):
			m.problems.addf(v.subject, "%s cannot be parsed by Felix 0.1.0", v)
		}
	}
	if err := m.problems.reject("nothing was imported"); err != nil {
		m.Warnings = nil // they describe changes that were not made
		return rejectf("%v\nfinalize metadata version 2 with felixctl features finalize, or pass --skip-problems", err)
	}
	return nil
}

// targetIsVersion1 asks the target to archive a schema without an ID, which always fails, and examines the reason.
// Felix 0.1.0 does not have the route.
func (m *Import) targetIsVersion1(ctx context.Context) bool {
	err := m.Target.Do(ctx, http.MethodPost, "/subjects/felix.probe/archive", struct{}{}, nil)
	e, responded := errors.AsType[*sr.ResponseError](err)
	return responded && (e.StatusCode == http.StatusNotFound || strings.Contains(e.Message, "metadata version 2"))
}

func (m *Import) parsesInVersion1(v *version) bool {
	var sources []format.Source // each follows those that it depends on
	seen := map[sr.SchemaReference]bool{}
	var isMissing func(sr.SchemaReference) bool
	isMissing = func(ref sr.SchemaReference) bool {
		if seen[ref] {
			return false
		}
		seen[ref] = true
		to := cmp.Or(m.source.byKey[keyOf(ref)], m.target.byKey[keyOf(ref)])
		if to == nil || len(seen) > format.MaxReferences || slices.ContainsFunc(to.schema.References, isMissing) {
			return true
		}
		sources = append(sources, format.Source{Name: ref.Name, Text: to.schema.Schema})
		return false
	}
	if slices.ContainsFunc(v.schema.References, isMissing) {
		return false
	}
	parsed, err := format.ParseLenient(format.Type(v.schema.Type.String()), v.schema.Schema, sources)
	if err == nil {
		_, _, err = parsed.Version1(v.schema.Schema, sources)
	}
	return err == nil
}
