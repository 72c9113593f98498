package schemacmd

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/schemas/format"
)

type versionKey struct {
	subject string
	number  int
}

func (k versionKey) String() string { return fmt.Sprintf("version %d of %s", k.number, k.subject) }

type version struct {
	versionKey
	id      int
	schema  sr.Schema
	deleted bool
}

// snapshot holds the readable content of a registry.
type snapshot struct {
	versions    []*version
	byKey       map[versionKey]*version
	levels      map[string]string // of every subject, empty if inherited; the key "" is the tenant
	unsupported []string
}

func readSnapshot(ctx context.Context, c *sr.Client, name string, status *cli.StatusLine) (*snapshot, error) {
	s := &snapshot{byKey: map[versionKey]*version{}, levels: map[string]string{}}
	// A registry may cap a page, or ignore the offset, so read until nothing is new.
	for known := -1; known < len(s.levels); {
		known = len(s.levels)
		page, err := c.Subjects(sr.WithParams(ctx, sr.ShowDeleted, sr.Offset(known)))
		if err != nil {
			return nil, cli.WithOp("read the "+name, cli.RegistryError(err))
		}
		for _, subject := range page {
			s.levels[subject] = ""
		}
	}
	s.levels[""] = ""
	for i, subject := range s.subjects() {
		if err := s.readSubject(ctx, c, subject); err != nil {
			return nil, cli.WithOp("read the "+name, cli.RegistryError(err))
		}
		status.Set(fmt.Sprintf("read %d of %d subjects of the %s", i, len(s.levels)-1, name))
	}
	return s, nil
}

// subjects returns "" for the tenant, followed by the subjects.
func (s *snapshot) subjects() []string { return slices.Sorted(maps.Keys(s.levels)) }

func (s *snapshot) readSubject(ctx context.Context, c *sr.Client, subject string) (err error) {
	if strings.HasPrefix(subject, ":.") {
		s.unsupported = append(s.unsupported, subject+" is in a context, which Felix does not support")
		return nil
	}
	var config map[string]any
	if s.levels[subject], config, err = level.get(ctx, c, subject); err != nil {
		return err
	}
	for _, field := range []string{
		"alias", "compatibilityGroup", "defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet",
	} {
		s.rejectField(strings.TrimSuffix("/config/"+subject, "/"), field, config[field])
	}
	if subject == "" {
		return nil
	}
	// List the live versions last, so that one that is registered meanwhile is not taken for deleted.
	withDeleted := sr.WithParams(ctx, sr.ShowDeleted)
	all, err := c.SubjectVersions(withDeleted, subject)
	if err != nil {
		return err
	}
	live, err := c.SubjectVersions(ctx, subject)
	if ignore(err, sr.ErrSubjectNotFound) != nil {
		return err
	}
	for _, number := range all {
		var body struct {
			sr.SubjectSchema
			// These replace the library's fields, which omit newer kinds of rules.
			Metadata any `json:"metadata"`
			RuleSet  any `json:"ruleSet"`
		}
		path := fmt.Sprintf("/subjects/%s/versions/%d", url.PathEscape(subject), number)
		if err := c.Do(withDeleted, http.MethodGet, path, nil, &body); err != nil {
			return err
		}
		v := &version{versionKey{subject, number}, body.ID, body.Schema, !slices.Contains(live, number)}
		s.rejectField(v.String(), "metadata", body.Metadata)
		s.rejectField(v.String(), "ruleSet", body.RuleSet)
		s.versions, s.byKey[v.versionKey] = append(s.versions, v), v
	}
	return nil
}

// rejectField records an unsupported field, unless its JSON value is empty.
func (s *snapshot) rejectField(owner, field string, value any) {
	if hasContent(value) {
		s.unsupported = append(s.unsupported, fmt.Sprintf("%s has %q, which Felix does not support", owner, field))
	}
}

func hasContent(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		return slices.ContainsFunc(slices.Collect(maps.Values(v)), hasContent)
	case []any:
		return len(v) > 0
	}
	return value != nil && value != ""
}

// sortByDependency moves each version after those that it refers to. It also parses the schemas as the server will,
// and records the failures as unsupported.
func (s *snapshot) sortByDependency() {
	// A version has more direct and indirect references than any version that it refers to.
	counts := map[*version]int{}
	for _, v := range s.versions {
		sources, err := s.appendReferences(nil, v, map[sr.SchemaReference]bool{})
		if err == nil {
			_, err = format.ParseLenient(format.Type(v.schema.Type.String()), v.schema.Schema, sources)
		}
		if err != nil {
			s.unsupported = append(s.unsupported, fmt.Sprintf("%s: %v", v, err))
		}
		counts[v] = len(sources)
	}
	slices.SortStableFunc(s.versions, func(a, b *version) int { return counts[a] - counts[b] })
}

// appendReferences appends v's references in depth-first order. done is false for those on the current path.
func (s *snapshot) appendReferences(
	sources []format.Source, v *version, done map[sr.SchemaReference]bool,
) (_ []format.Source, err error) {
	for _, ref := range v.schema.References {
		key := versionKey{ref.Subject, ref.Version}
		target := s.byKey[key]
		switch finished, seen := done[ref]; {
		case finished:
			continue
		case seen:
			return nil, fmt.Errorf("the reference to %s is circular", key)
		case target == nil:
			return nil, fmt.Errorf("it refers to %s, which is missing or not readable", key)
		}
		done[ref] = false
		if sources, err = s.appendReferences(sources, target, done); err != nil {
			return nil, err
		}
		done[ref], sources = true, append(sources, format.Source{Name: ref.Name, Text: target.schema.Schema})
	}
	return sources, nil
}
