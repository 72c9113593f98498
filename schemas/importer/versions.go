package importer

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/sr"
)

func (m *Import) copyVersions(ctx context.Context) error {
	if m.Follow {
		if err := m.archiveObsolete(ctx); err != nil {
			return err
		}
	}
	// The registry rejects the deletion of a version that a live one refers to. So delete referrers first, and before
	// adding any.
	for _, v := range slices.Backward(m.source.versions) {
		existing := m.target.byKey[v.versionKey]
		isLiveHere := existing != nil && existing.id == v.id && !existing.deleted
		if v.deleted && isLiveHere && !v.rejected && !m.diverged[v.subject] {
			if err := m.tolerate(v.subject, "delete "+v.String(), m.softDelete(ctx, v)); err != nil {
				return err
			}
		}
	}
	for i, v := range m.source.versions {
		if !v.rejected {
			if err := m.copyVersion(ctx, v); err != nil {
				return err
			}
		}
		m.Progress(fmt.Sprintf("copied %d of %d versions", i+1, len(m.source.versions)))
	}
	return nil
}

func (m *Import) softDelete(ctx context.Context, v *version) error {
	return m.Target.Do(ctx, http.MethodDelete, v.path(), nil, nil)
}

// mayReplace reports whether the source's version v may take the number of the target's version existing.
func (m *Import) mayReplace(existing, v *version) bool {
	// The versions of another client are in use here until they are deleted. Replacing only with a live version keeps
	// two mirrors from taking a number from each other forever.
	abandoned := existing.deleted && !v.deleted
	return m.Follow && !v.rejected && (existing.own || abandoned)
}

func (m *Import) findDiverged() {
	for _, v := range m.source.versions {
		existing := m.target.byKey[v.versionKey]
		switch {
		case existing == nil || v.rejected || m.diverged[v.subject]:
		case existing.id == v.id:
			// An import restores only what its own client has stored. A mirror's copy was deleted after its failover.
			if existing.deleted && !v.deleted && !existing.own && !m.Follow {
				m.diverged[v.subject] = true
				m.Warnings = append(m.Warnings, fmt.Sprintf("%s stays deleted here, and the subject's missing versions "+
					"are served only by ID: to copy them, delete it permanently and repeat the import", v))
			}
		case existing.deleted && v.deleted: // clients see no difference, so archiving v is enough
		case m.mayReplace(existing, v):
		case m.Follow:
			m.diverged[v.subject] = true
			m.problems.addf(v.subject, "%s has ID %d, but ID %d here, so the source's versions are served only by ID: "+
				"to follow the source, run felixctl schema rm %s", v, v.id, existing.id, v.subject)
		default:
			m.diverged[v.subject] = true
			m.Warnings = append(m.Warnings, fmt.Sprintf("%s has ID %d, but ID %d here: "+
				"the subject keeps its versions, and those of the source are served only by ID", v, v.id, existing.id))
		}
	}
}

// archiveObsolete archives the versions that the source has replaced or deleted permanently. It keeps a subject that
// the source lacks altogether, because a source that has lost its data or denies access looks the same.
func (m *Import) archiveObsolete(ctx context.Context) error {
	inSource := map[string]bool{}
	for _, v := range m.source.versions {
		inSource[v.subject] = true
	}
	changed := false
	for _, old := range m.target.versions {
		follows := inSource[old.subject] && !m.source.subjects[old.subject].rejected && !m.diverged[old.subject]
		if old.archived || !follows {
			continue
		}
		obsolete, err := m.isObsolete(ctx, old)
		if err != nil {
			return err
		}
		if !obsolete {
			continue
		}
		withID := sr.WithParams(ctx, sr.RawParams(url.Values{"id": {strconv.Itoa(old.id)}}))
		err = m.Target.Do(withID, http.MethodPost, old.path()+"/archive", nil, nil)
		changed = changed || err == nil
		if err := m.tolerate(old.subject, "replace "+old.String(), err); err != nil {
			return err
		}
	}
	if !changed {
		return nil
	}
	// The references of other versions have changed too.
	if err := m.readTarget(ctx); err != nil {
		return err
	}
	for _, v := range m.source.versions {
		v.rejected = v.rejected || m.source.subjects[v.subject].rejected
	}
	return nil
}

func (m *Import) isObsolete(ctx context.Context, old *version) (bool, error) {
	if v := m.source.byKey[old.versionKey]; v != nil {
		return v.id != old.id && m.mayReplace(old, v), nil
	}
	if !old.own || len(m.problems[old.subject]) > 0 {
		return false, nil
	}
	// The list of versions may have been incomplete.
	err := m.source.getAll(ctx, old.path(), nil)
	if err != nil && Ignore(err, sr.ErrVersionNotFound) == nil {
		return true, nil
	}
	return false, m.source.tolerate(ctx, old.subject, Ignore(err, sr.ErrSubjectNotFound))
}

// copyVersion stores v under its number if that is possible, and as an archived version otherwise.
func (m *Import) copyVersion(ctx context.Context, v *version) error {
	owner := m.target.byID[v.id]
	if owner != nil && !m.equivalent(v, owner) {
		m.problems.addf(v.subject, "%s has ID %d, which is another schema here or refers to others (%s)",
			v, v.id, owner)
		return nil
	}
	existing := m.target.byKey[v.versionKey]
	inPlace := existing != nil && existing.id == v.id
	archive := !inPlace && (existing != nil || v.archived || m.diverged[v.subject])
	// Registering a version again restores it.
	restore := inPlace && existing.deleted && !v.deleted && !m.diverged[v.subject]
	inArchive := archive && m.target.archive[archiveKey{v.subject, v.id}] != nil
	if inArchive || inPlace && !restore {
		m.Present++
		return nil
	}
	stored := &version{
		versionKey: v.versionKey, id: v.id, schema: v.schema, original: v.original,
		deleted: v.deleted || archive, archived: archive,
	}
	if owner != nil {
		stored.schema.References = owner.schema.References
	} else if ok, err := m.redirectReferences(ctx, stored); !ok {
		return err
	}
	return m.tolerate(v.subject, "import "+v.String(), m.store(ctx, stored))
}

// store adds v to the target. If v is archived, it gets its number there.
func (m *Import) store(ctx context.Context, v *version) error {
	body := struct {
		sr.SubjectSchema
		OriginalReferences []sr.SchemaReference `json:"originalReferences,omitempty"`
	}{SubjectSchema: sr.SubjectSchema{ID: v.id, Version: v.number, Schema: v.schema}}
	if !slices.Equal(v.original, v.schema.References) {
		body.OriginalReferences = v.original
	}
	path := VersionsPath(v.subject)
	if v.archived {
		path = "/subjects/" + escape(v.subject) + "/archive"
	}
	var response struct {
		Version int
		Warning string
	}
	if err := m.Target.Do(ctx, http.MethodPost, path, body, &response); err != nil {
		return err
	}
	if response.Warning != "" {
		m.Warnings = append(m.Warnings, fmt.Sprintf("%s was copied, but %s", v, response.Warning))
	}
	v.number = response.Version
	m.target.add(v)
	m.Imported++
	if v.deleted && !v.archived {
		return m.softDelete(ctx, v)
	}
	return nil
}

// redirectReferences makes the references of a new schema name the target's versions that have the same schemas as in
// the source. If that is impossible, it records a problem and returns false.
func (m *Import) redirectReferences(ctx context.Context, v *version) (bool, error) {
	v.schema.References = slices.Clone(v.schema.References)
	for i, ref := range v.schema.References {
		k := keyOf(ref)
		// The referenced subject may have changed between its reading and that of v. The references of an ID cannot be
		// corrected later, so check it again.
		id, err := m.source.currentID(ctx, k)
		if err != nil {
			return false, m.source.tolerate(ctx, v.subject, &StepError{"its reference to " + k.String(), err})
		}
		want, here, archived := m.source.byKey[k], m.target.byKey[k], m.target.archive[archiveKey{k.subject, id}]
		switch {
		case want == nil && id == 0: // the source lacks it too, and the target warns about that
		case want == nil || want.id != id:
			m.problems.addf(v.subject, "%s refers to %s, which changed or was unreadable during the import", v, k)
			return false, nil
		case here != nil && m.equivalent(want, here):
		case archived != nil && m.equivalent(want, archived):
			v.schema.References[i].Version = archived.number
		default:
			m.problems.addf(v.subject, "%s refers to %s, which cannot be copied", v, k)
			return false, nil
		}
	}
	return true, nil
}

// identical compares texts instead of parsed forms, because the GUID depends on the text.
func identical(a, b *version) bool {
	return a.schema.Type == b.schema.Type && a.schema.Schema == b.schema.Schema && slices.Equal(a.original, b.original)
}

// equivalent reports whether a version of the source and one of the target decode records alike.
func (m *Import) equivalent(from, to *version) bool {
	pair := [2]int{from.id, to.id}
	if _, known := m.compared[pair]; !known {
		m.compared[pair] = false // ends a cycle
		m.compared[pair] = identical(from, to) && m.equivalentReferences(from, to)
	}
	return m.compared[pair]
}

// equivalentReferences compares the references of identical versions, except for those that are missing or unreadable.
func (m *Import) equivalentReferences(from, to *version) bool {
	return slices.EqualFunc(from.schema.References, to.schema.References, func(a, b sr.SchemaReference) bool {
		inSource, inTarget := m.source.byKey[keyOf(a)], m.target.byKey[keyOf(b)]
		return inSource == nil || inTarget == nil || m.equivalent(inSource, inTarget)
	})
}
