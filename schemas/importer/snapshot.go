package importer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"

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
	configs     map[string]config // of every subject; the key "" is the tenant
	modes       map[string]string // likewise; empty if inherited
	unsupported []string          // reasons that the registry cannot be imported
	skipped     []string          // settings that an import does not copy
}

// config holds the settings that an import copies. A zero field is inherited.
type config struct {
	level     string
	normalize any // nil or a bool
}

func readSnapshot(ctx context.Context, c *sr.Client, name string, progress func(string)) (*snapshot, error) {
	s := &snapshot{byKey: map[versionKey]*version{}, configs: map[string]config{}, modes: map[string]string{}}
	// A registry may cap a page, or ignore the offset, so read until nothing is new.
	for known := -1; known < len(s.configs); {
		known = len(s.configs)
		page, err := c.Subjects(sr.WithParams(ctx, sr.ShowDeleted, sr.Offset(known)))
		if err != nil {
			return nil, &StepError{"read the " + name, err}
		}
		for _, subject := range page {
			s.configs[subject] = config{}
		}
	}
	s.configs[""] = config{}
	for i, subject := range s.subjects() {
		if err := s.readSubject(ctx, c, subject); err != nil {
			return nil, &StepError{"read the " + name, err}
		}
		progress(fmt.Sprintf("read %d of %d subjects of the %s", i, len(s.configs)-1, name))
	}
	return s, nil
}

// subjects returns "" for the tenant, followed by the subjects.
func (s *snapshot) subjects() []string { return slices.Sorted(maps.Keys(s.configs)) }

func (s *snapshot) readSubject(ctx context.Context, c *sr.Client, subject string) error {
	if strings.HasPrefix(subject, ":.") {
		s.unsupported = append(s.unsupported, subject+" is in a context, which Felix does not support")
		return nil
	}
	if err := s.readSettings(ctx, c, subject); err != nil || subject == "" {
		return err
	}
	// List the live versions last, so that one that is registered meanwhile is not taken for deleted.
	withDeleted := sr.WithParams(ctx, sr.ShowDeleted)
	all, err := c.SubjectVersions(withDeleted, subject)
	if err != nil {
		return err
	}
	live, err := c.SubjectVersions(ctx, subject)
	if Ignore(err, sr.ErrSubjectNotFound) != nil {
		return err
	}
	for _, number := range all {
		var body struct {
			sr.SubjectSchema
			// These replace the library's fields, which omit newer kinds of rules.
			Metadata any `json:"metadata"`
			RuleSet  any `json:"ruleSet"`
		}
		path := fmt.Sprintf("%s/%d", VersionsPath(subject), number)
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

func (s *snapshot) readSettings(ctx context.Context, c *sr.Client, subject string) error {
	value, fields, err := Level.Get(ctx, c, subject)
	if err != nil {
		return err
	}
	s.configs[subject] = config{level: value}
	owner := strings.TrimSuffix("/config/"+subject, "/")
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		switch v := fields[field]; field {
		case Level.getField:
		case "normalize":
			if on, ok := v.(bool); ok {
				s.configs[subject] = config{value, on}
			}
		case "alias", "compatibilityGroup", "defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet":
			// These change which schema a client gets, or how it encodes records.
			s.rejectField(owner, field, v)
		default:
			if hasContent(v) {
				s.skipped = append(s.skipped, fmt.Sprintf("%s has %s=%v, which Felix does not support", owner, field, v))
			}
		}
	}
	s.modes[subject], _, err = Mode.Get(ctx, c, subject)
	if e, ok := errors.AsType[*sr.ResponseError](err); ok && e.StatusCode/100 == 4 {
		// Not every registry has modes, or lets a reader see them.
		if e.StatusCode != http.StatusNotFound && subject == "" {
			s.skipped = append(s.skipped, fmt.Sprintf("the modes could not be read: %v", err))
		}
		return nil
	}
	return err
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

// sortByDependency moves each version after those that it refers to. It records the versions that the target could
// not store as unsupported.
func (s *snapshot) sortByDependency() {
	var sorted []*version
	finished := map[*version]bool{} // false while the version's references are being visited
	var visit func(v *version)
	visit = func(v *version) {
		if done, seen := finished[v]; seen {
			if !done {
				s.unsupported = append(s.unsupported, fmt.Sprintf("the references of %s are circular", v))
			}
			return
		}
		finished[v] = false
		for _, ref := range v.schema.References {
			// The target warns about a missing reference.
			if target := s.byKey[versionKey{ref.Subject, ref.Version}]; target != nil {
				visit(target)
			}
		}
		if !format.IsStorable(format.Type(v.schema.Type.String()), v.schema.Schema) {
			s.unsupported = append(s.unsupported, fmt.Sprintf("%s is empty, or larger than 1 MiB", v))
		}
		finished[v], sorted = true, append(sorted, v)
	}
	for _, v := range s.versions {
		visit(v)
	}
	s.versions = sorted
}
