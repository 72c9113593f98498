package importer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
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

func (k versionKey) path() string { return fmt.Sprintf("%s/%d", VersionsPath(k.subject), k.number) }

func keyOf(ref sr.SchemaReference) versionKey { return versionKey{ref.Subject, ref.Version} }

type version struct {
	versionKey
	id     int
	schema sr.Schema
	// original holds the references with which the schema got its ID. Those of schema may name archived versions.
	original          []sr.SchemaReference
	deleted, archived bool
	own               bool // the client has stored it
	rejected          bool // a problem keeps it from being copied
}

// archiveKey identifies an archived version.
type archiveKey struct {
	subject string
	id      int
}

// subject holds a subject's settings, or the tenant's.
type subject struct {
	config   *config // nil if it could not be read
	mode     string  // empty if inherited
	rejected bool    // a problem keeps all its versions from being copied
}

// config holds the settings that an import copies. A zero field is inherited.
type config struct {
	level     string
	normalize any // nil or a bool
}

// snapshot holds the readable content of a registry.
type snapshot struct {
	client *sr.Client
	name   string // "source" or "target"
	// partial turns an error about one subject into a problem.
	partial  bool
	problems problems

	subjects map[string]*subject // the key "" is the tenant
	versions []*version
	byKey    map[versionKey]*version
	byID     map[int]*version
	archive  map[archiveKey]*version
	skipped  []string // settings that an import does not copy
}

// read replaces the content of s.
func (s *snapshot) read(ctx context.Context, progress func(string)) error {
	s.subjects, s.versions, s.problems = map[string]*subject{}, nil, problems{}
	s.byKey, s.byID, s.archive = map[versionKey]*version{}, map[int]*version{}, map[archiveKey]*version{}
	// A registry may cap a page, or ignore the offset, so read until nothing is new.
	for known := -1; known < len(s.subjects); {
		known = len(s.subjects)
		var page []string
		if err := s.getAll(sr.WithParams(ctx, sr.Offset(known)), "/subjects", &page); err != nil {
			return &StepError{"read the " + s.name, err}
		}
		for _, name := range page {
			s.subjects[name] = new(subject)
		}
	}
	s.subjects[""] = new(subject)
	if err := s.readSettings(ctx, ""); err != nil {
		return &StepError{"read the " + s.name, err}
	}
	names := s.names()[1:]
	for i, name := range names {
		if err := s.readSubject(ctx, name); err != nil {
			return err
		}
		progress(fmt.Sprintf("read %d of %d subjects of the %s", i+1, len(names), s.name))
	}
	return nil
}

// WithAllVersions makes requests include soft-deleted and archived versions. Only Felix has the latter.
func WithAllVersions(ctx context.Context) context.Context {
	return sr.WithParams(ctx, sr.ShowDeleted, sr.RawParams(url.Values{"archived": {"true"}}))
}

func (s *snapshot) getAll(ctx context.Context, path string, into any) error {
	return s.client.Do(WithAllVersions(ctx), http.MethodGet, path, nil, into)
}

// names returns "" for the tenant, followed by the subjects.
func (s *snapshot) names() []string { return slices.Sorted(maps.Keys(s.subjects)) }

func (s *snapshot) add(v *version) {
	s.byKey[v.versionKey], s.byID[v.id] = v, v
	if v.archived {
		s.archive[archiveKey{v.subject, v.id}] = v
	}
}

// tolerate records err as a problem of one subject. It returns an error if the import must stop instead.
func (s *snapshot) tolerate(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	// A proxy's error or a timeout can concern one subject or the whole registry. Another request distinguishes them.
	if !s.partial || affectsAllSubjects(err) && s.client.Do(ctx, http.MethodGet, Level.pathOf(""), nil, nil) != nil {
		return &StepError{"read the " + s.name, err}
	}
	s.problems.addf(name, "subject %.200s cannot be read from the %s: %s", name, s.name, Describe(err))
	return nil
}

func (s *snapshot) readSubject(ctx context.Context, name string) error {
	if strings.HasPrefix(name, ":.") {
		s.subjects[name].rejected = true
		s.problems.addf(name, "%s is in a context, which Felix does not support", name)
		return nil
	}
	// The versions are copied even if the settings cannot be read, because records need their IDs.
	if err := s.tolerate(ctx, name, s.readSettings(ctx, name)); err != nil {
		return err
	}
	var numbers, live []int
	err := s.getAll(ctx, VersionsPath(name), &numbers)
	if isAbsent(err) { // it has been deleted since it was listed
		s.subjects[name].config = nil
		return nil
	}
	if err == nil {
		err = Ignore(s.client.Do(ctx, http.MethodGet, VersionsPath(name), nil, &live), sr.ErrSubjectNotFound)
	}
	if err != nil {
		return s.tolerate(ctx, name, err)
	}
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		err := s.readVersion(ctx, versionKey{name, number}, slices.Contains(live, number))
		if _, noResponse := errors.AsType[*url.Error](err); noResponse {
			return s.tolerate(ctx, name, err) // each further version could take as long
		}
		if isAbsent(err) && s.isUnlisted(ctx, versionKey{name, number}) {
			continue // it has been deleted since it was listed
		}
		if err := s.tolerate(ctx, name, err); err != nil {
			return err
		}
	}
	return nil
}

// isUnlisted reports whether the registry has stopped listing a version.
func (s *snapshot) isUnlisted(ctx context.Context, k versionKey) bool {
	var numbers []int
	err := s.getAll(ctx, VersionsPath(k.subject), &numbers)
	return isAbsent(err) || err == nil && !slices.Contains(numbers, k.number)
}

var errNoID = errors.New("the response has no schema ID")

func (s *snapshot) readVersion(ctx context.Context, k versionKey, listedAsLive bool) error {
	var body struct {
		sr.SubjectSchema
		// These replace the library's fields, which omit newer kinds of rules.
		Metadata any `json:"metadata"`
		RuleSet  any `json:"ruleSet"`

		Deleted            bool                 `json:"deleted"`
		Archived           bool                 `json:"archived"`
		Own                bool                 `json:"own"`
		OriginalReferences []sr.SchemaReference `json:"originalReferences"`
	}
	if err := s.getAll(ctx, k.path(), &body); err != nil {
		return err
	}
	if body.ID <= 0 {
		return errNoID
	}
	v := &version{
		versionKey: k, id: body.ID, schema: body.Schema, original: body.OriginalReferences,
		deleted: body.Deleted, archived: body.Archived, own: body.Own,
	}
	if len(v.original) == 0 {
		v.original = v.schema.References
	}
	if !listedAsLive && !v.deleted {
		// Not every registry marks a soft-deleted version, and the list may have been incomplete.
		err := s.client.Do(ctx, http.MethodGet, k.path(), nil, nil)
		if v.deleted = isAbsent(err); err != nil && !v.deleted {
			return err
		}
	}
	hasMetadata := s.rejectField(k.subject, v.String(), "metadata", body.Metadata)
	hasRules := s.rejectField(k.subject, v.String(), "ruleSet", body.RuleSet)
	v.rejected = hasMetadata || hasRules
	s.versions = append(s.versions, v)
	s.add(v)
	return nil
}

// currentID returns the ID that a version has now, or 0 if the registry has no such version.
func (s *snapshot) currentID(ctx context.Context, k versionKey) (int, error) {
	var body struct{ ID int }
	err := s.getAll(ctx, k.path(), &body)
	if isAbsent(err) {
		return 0, nil
	}
	return body.ID, err
}

func (s *snapshot) readSettings(ctx context.Context, name string) error {
	level, fields, err := Level.Get(ctx, s.client, name)
	if err != nil {
		return err
	}
	into := s.subjects[name]
	into.config = &config{level: level}
	owner := strings.TrimSuffix("/config/"+name, "/")
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		switch v := fields[field]; field {
		case Level.getField:
		case "normalize":
			if on, ok := v.(bool); ok {
				into.config.normalize = on
			}
		case "alias", "compatibilityGroup", "defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet":
			// These change which schema a client gets, or how it encodes records.
			if s.rejectField(name, owner, field, v) {
				into.rejected = true
			}
		default:
			if hasContent(v) {
				s.skipped = append(s.skipped, fmt.Sprintf("%s has %s=%v, which Felix does not support", owner, field, v))
			}
		}
	}
	into.mode, _, err = Mode.Get(ctx, s.client, name)
	if e, ok := errors.AsType[*sr.ResponseError](err); ok && e.StatusCode/100 == 4 {
		// Not every registry has modes, or lets a reader see them.
		if e.StatusCode != http.StatusNotFound && name == "" {
			s.skipped = append(s.skipped, "the modes could not be read: "+Describe(err))
		}
		return nil
	}
	return err
}

// rejectField records an unsupported field and returns true, unless its JSON value is empty.
func (s *snapshot) rejectField(name, owner, field string, value any) bool {
	if !hasContent(value) {
		return false
	}
	s.problems.addf(name, "%s has %q, which Felix does not support", owner, field)
	return true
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

// sortByDependency moves each version after those that it refers to. It rejects the versions that the target could
// not store.
func (s *snapshot) sortByDependency() {
	var sorted []*version
	finished := map[*version]bool{} // false while the version's references are being visited
	var visit func(v *version)
	visit = func(v *version) {
		if done, seen := finished[v]; seen {
			if !done {
				v.rejected = true
				s.problems.addf(v.subject, "the references of %s are circular", v)
			}
			return
		}
		finished[v] = false
		for _, ref := range v.schema.References {
			// The target warns about a missing reference.
			if target := s.byKey[keyOf(ref)]; target != nil {
				visit(target)
			}
		}
		if !format.IsStorable(format.Type(v.schema.Type.String()), v.schema.Schema) {
			v.rejected = true
			s.problems.addf(v.subject, "%s is empty, or larger than 1 MiB", v)
		}
		finished[v], sorted = true, append(sorted, v)
	}
	for _, v := range s.versions {
		visit(v)
	}
	s.versions = sorted
}
