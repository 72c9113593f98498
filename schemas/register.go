package schemas

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/schemas/format"
)

const (
	// maxVersions keeps the deletion of a subject within one batch.
	maxVersions           = 10_000
	maxReferenceNameBytes = 1024
	// maxCheckTime is the time after which a transitive check examines no further version.
	maxCheckTime = 3 * time.Second
)

// parser is format.Parse or format.ParseLenient.
type parser func(format.Type, string, []format.Source) (*format.Schema, error)

// submission is the schema in a request.
type submission struct {
	schema // as it would be stored
	parsed *format.Schema
	// term finds the stored schemas that are equal to this one.
	term key
	// id and version are positive if the request chooses them.
	id, version int32
}

// readSubmission parses the request's schema. An import keeps its text, and may refer to soft-deleted versions.
func (c *call) readSubmission(parse parser, importing bool) (*submission, error) {
	var body versionInfo
	if err := c.decodeBody(&body, "metadata", "ruleSet", "schemaTagsToAdd", "schemaTagsToRemove"); err != nil {
		return nil, err
	}
	s := &submission{id: body.ID, version: body.Version}
	s.Type, s.Text, s.References = cmp.Or(body.Type, format.Avro), body.Schema, body.References
	if len(s.References) > format.MaxReferences {
		return nil, errTooManyReferences
	}
	for i := range s.References {
		if err := c.checkReference(&s.References[i], importing || c.flag("deleted")); err != nil {
			return nil, err
		}
	}
	var err error
	// An error message can quote any schema that the parser sees, so indirect references require the permission too.
	s.parsed, err = c.parse(parse, &s.schema, func(subject string) error { return c.require(subject, auth.SchemaRead) })
	if err != nil {
		return nil, err
	}
	text, normalText := s.parsed.Text(), s.parsed.Normalized()
	sorted := slices.SortedStableFunc(slices.Values(s.References), func(a, b reference) int {
		return strings.Compare(a.Name, b.Name)
	})
	s.Digest, s.NormalDigest = digest(s.Type, text, s.References), digest(s.Type, normalText, sorted)
	s.term = byDigest(s.Digest)
	switch {
	case importing:
	case c.flag("normalize"):
		// The references keep their order, because one Avro schema may use the names of an earlier one.
		s.Text, s.Digest, s.term = normalText, digest(s.Type, normalText, s.References), byNormalDigest(s.NormalDigest)
	default:
		s.Text = text
	}
	return s, nil
}

var errTooManyReferences = newError(codeTooLarge, "a schema is limited to %d direct and indirect references",
	format.MaxReferences)

// checkReference validates a reference of a submission, and replaces the version -1 by the latest one.
func (c *call) checkReference(ref *reference, withDeleted bool) error {
	if ref.Name == "" || len(ref.Name) > maxReferenceNameBytes || checkSubject(ref.Subject) != nil {
		return newError(codeBadSchema, "a reference needs a subject, and a name of 1 to %d bytes", maxReferenceNameBytes)
	}
	if err := c.require(ref.Subject, auth.SchemaRead); err != nil {
		return err
	}
	if ref.Version == -1 {
		for _, v := range c.versions(subjectKey(ref.Subject), false) {
			ref.Version = v.number()
		}
	}
	if v := c.get(versionKey(ref.Subject, ref.Version)); v == nil || v.Deleted && !withDeleted {
		return errNoReference(*ref)
	}
	return nil
}

func errNoReference(ref reference) error {
	return newError(codeBadSchema, "the reference %q names version %d of subject %q, which does not exist", ref.Name,
		ref.Version, ref.Subject)
}

// resolver collects the direct and indirect references of a schema.
type resolver struct {
	*registry
	authorize func(subject string) error
	seen      map[reference]bool
	sources   []format.Source // each follows those that it depends on
}

func (r *resolver) addReferences(s *schema) error {
	for _, ref := range s.References {
		if r.seen[ref] {
			continue
		}
		r.seen[ref] = true
		if len(r.seen) > format.MaxReferences {
			return errTooManyReferences
		}
		if err := r.authorize(ref.Subject); err != nil {
			return err
		}
		k := versionKey(ref.Subject, ref.Version)
		v := r.get(k)
		if v == nil {
			return errNoReference(ref)
		}
		target, err := r.schemaOf(version{k, v})
		if err != nil {
			return err
		}
		if target.Type != s.Type {
			return newError(codeBadSchema, "the reference %q has the type %s", ref.Name, target.Type)
		}
		if err := r.addReferences(target); err != nil {
			return err
		}
		r.sources = append(r.sources, format.Source{Name: ref.Name, Text: target.Text})
	}
	return nil
}

func (c *call) parse(parse parser, s *schema, authorize func(subject string) error) (*format.Schema, error) {
	if err := c.worker.acquire(c.ctx); err != nil {
		return nil, err
	}
	r := resolver{registry: c.registry, authorize: authorize, seen: map[reference]bool{}}
	if err := r.addReferences(s); err != nil {
		return nil, err
	}
	parsed, err := parse(s.Type, s.Text, r.sources)
	switch {
	case errors.Is(err, format.ErrTooLarge):
		return nil, newError(codeTooLarge, "%.1000v", err)
	case err != nil:
		return nil, newError(codeBadSchema, "invalid %.16s schema: %.1000v", s.Type, err)
	}
	return parsed, nil
}

func anySubject(string) error { return nil }

func (c *call) parseStored(v version) (*format.Schema, error) {
	s, err := c.schemaOf(v)
	if err != nil {
		return nil, err
	}
	return c.parse(format.ParseLenient, s, anySubject)
}

// findEqual returns the last of the versions whose schema equals s.
func (c *call) findEqual(list []version, s *submission) (version, bool) {
	for _, v := range slices.Backward(list) {
		if c.index.Contains(s.term + schemaKey(v.ID)) {
			return v, true
		}
	}
	return version{}, false
}

func lookUp(c *call) (any, error) {
	list, err := c.findSubject(c.flag("deleted"))
	if err != nil {
		return nil, err
	}
	s, err := c.readSubmission(format.ParseLenient, false)
	if err != nil {
		return nil, err
	}
	if v, ok := c.findEqual(list, s); ok {
		return c.describe(v)
	}
	return nil, newError(codeNoSchema, "subject %q does not have this schema", c.subject)
}

func register(c *call) (any, error) {
	importing := modeSetting.of(c) == modeImport
	// Producers register their schema at every start, even an imported one that a new registration could not have.
	s, err := c.readSubmission(format.ParseLenient, importing)
	if err != nil {
		return nil, err
	}
	live := c.versions(subjectKey(c.subject), false)
	v, exists := c.findEqual(live, s)
	switch chosen := s.id > 0 || s.version > 0; {
	case chosen && !importing:
		return nil, newError(codeNotPermitted, "id and version can be chosen only in IMPORT mode")
	case exists && !chosen:
		return c.describe(v)
	case importing:
		return c.importVersion(s)
	}
	if err := c.checkWritable(); err != nil {
		return nil, err
	}
	// This also proves that the text to be stored, which can be longer than the submitted one, can be parsed later.
	if _, err := c.parse(format.Parse, &s.schema, anySubject); err != nil {
		return nil, err
	}
	if problems, err := c.incompatibilities(s, live); err != nil {
		return nil, err
	} else if len(problems) > 0 {
		return nil, newError(codeIncompatible, "the schema is incompatible with subject %q at level %s: %s", c.subject,
			levelSetting.of(c), strings.Join(problems, "; "))
	}
	if equal := slices.Collect(c.search(s.term)); len(equal) > 0 {
		s.id = equal[0].number()
	} else if c.lastID() < math.MaxInt32 {
		s.id = c.lastID() + 1
	} else {
		return nil, newError(codeNotPermitted, "the highest ID has been used: register free IDs in IMPORT mode")
	}
	return c.addVersion(s)
}

func (c *call) importVersion(s *submission) (any, error) {
	if s.id <= 0 {
		return nil, newError(codeNotPermitted, "subject %q is in IMPORT mode, which requires an id", c.subject)
	}
	stored := c.get(schemaKey(s.id))
	if stored != nil && !bytes.Equal(stored.Schema.Digest, s.Digest) {
		return nil, newError(codeNotPermitted, "ID %d belongs to another schema", s.id)
	}
	for _, v := range c.versions(subjectKey(c.subject), s.version > 0) {
		switch {
		case v.number() == s.version && v.ID != s.id:
			return nil, newError(codeNotPermitted, "version %d of subject %q has ID %d", s.version, c.subject, v.ID)
		case stored != nil && v.ID == s.id && (s.version <= 0 || v.number() == s.version):
			return c.describe(v) // an interrupted import can be repeated
		}
	}
	return c.addVersion(s)
}

// addVersion stores s under its ID, as the subject's next version unless it has chosen one.
func (c *call) addVersion(s *submission) (any, error) {
	all, last := c.versions(subjectKey(c.subject), true), int32(0)
	if len(all) > 0 {
		last = all[len(all)-1].number()
	}
	if len(all) >= maxVersions || last == math.MaxInt32 {
		return nil, newError(codeTooLarge, "subject %q can have no more versions: delete some permanently", c.subject)
	}
	if s.version <= 0 {
		s.version = last + 1
	}
	v := version{versionKey(c.subject, s.version), &value{ID: s.id}}
	c.put(v.key, *v.value)
	if c.get(schemaKey(s.id)) != nil {
		return c.describe(v)
	}
	c.put(schemaKey(s.id), value{Schema: new(s.schema)})
	return newVersionInfo(v, &s.schema), nil
}

// incompatibilities applies the subject's level to s and its earlier versions. It stops at the first that fails.
func (c *call) incompatibilities(s *submission, earlier []version) (problems []string, _ error) {
	direction, transitive := strings.CutSuffix(levelSetting.of(c), "_TRANSITIVE")
	if direction == "NONE" {
		return nil, nil
	}
	start := time.Now()
	for _, v := range slices.Backward(earlier) {
		if time.Since(start) > maxCheckTime {
			return nil, newError(codeTooLarge, "checking all versions takes too long: delete old ones, or lower the level")
		}
		old, err := c.parseStored(v)
		if err != nil {
			return nil, err
		}
		if direction != "FORWARD" {
			for _, p := range s.parsed.CanRead(old) {
				problems = append(problems, fmt.Sprintf("it cannot read the data of version %d: %s", v.number(), p))
			}
		}
		if direction != "BACKWARD" {
			for _, p := range old.CanRead(s.parsed) {
				problems = append(problems, fmt.Sprintf("version %d cannot read its data: %s", v.number(), p))
			}
		}
		if len(problems) > 0 || !transitive {
			break
		}
	}
	return problems, nil
}

func checkCompatibility(c *call) (any, error) {
	earlier := c.versions(subjectKey(c.subject), false)
	if c.wantsLatest() {
		earlier = earlier[max(len(earlier)-1, 0):]
	} else if c.version != "" {
		v, err := c.findVersion(false)
		if err != nil {
			return nil, err
		}
		earlier = []version{v}
	}
	s, err := c.readSubmission(format.Parse, false)
	if err != nil {
		return nil, err
	}
	problems, err := c.incompatibilities(s, earlier)
	result := map[string]any{"is_compatible": len(problems) == 0}
	if c.flag("verbose") {
		result["messages"] = append([]string{}, problems...)
	}
	return result, err
}
