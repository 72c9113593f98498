package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

// maxListedProblems limits the length of the error that rejects an import.
const maxListedProblems = 20

// RejectedError means that an import has changed nothing, because of a conflict or an unsupported feature.
type RejectedError struct{ text string }

// Error implements error.
func (e *RejectedError) Error() string { return e.text }

func rejectf(format string, args ...any) error { return &RejectedError{fmt.Sprintf(format, args...)} }

// StepError is the error of a request, with the step that sent it, such as "read the source".
type StepError struct {
	Step string
	Err  error
}

// Error implements error.
func (e *StepError) Error() string { return e.Step + ": " + e.Err.Error() }

// Unwrap returns the error of the request.
func (e *StepError) Unwrap() error { return e.Err }

// Import is one copy of a registry. The caller sets the first three fields. It is not safe for concurrent use.
type Import struct {
	Source, Target *sr.Client
	Progress       func(text string)

	InImportMode       bool // the target may be in IMPORT mode
	Subjects, Versions int  // of the source
	Imported           int  // versions that the target lacked
	Warnings           []string

	source, target *snapshot
}

// Run copies the versions and settings that the target lacks, and leaves it in IMPORT mode. It can be repeated. Its
// error is a *RejectedError, or wraps an error of package sr.
func (m *Import) Run(ctx context.Context) (err error) {
	if m.source, err = readSnapshot(ctx, m.Source, "source", m.Progress); err != nil {
		return err
	}
	m.source.sortByDependency()
	m.Subjects, m.Versions = len(m.source.configs)-1, len(m.source.versions)
	if m.target, err = readSnapshot(ctx, m.Target, "target", m.Progress); err != nil {
		return err
	}
	if problems := slices.Concat(m.source.unsupported, m.conflicts()); len(problems) > 0 {
		noun := "problems"
		if len(problems) == 1 {
			noun = "problem"
		}
		return rejectf("nothing was imported because of %d %s:\n  %s", len(problems), noun,
			strings.Join(problems[:min(len(problems), maxListedProblems)], "\n  "))
	}
	if err := m.checkModes(ctx); err != nil {
		return err
	}
	if m.target.modes[""] != ModeImport {
		err = Mode.Set(sr.WithParams(ctx, sr.Force), m.Target, "", ModeImport)
	}
	refusal, responded := errors.AsType[*sr.ResponseError](err)
	m.InImportMode = !responded || refusal.StatusCode == http.StatusServiceUnavailable
	if err != nil {
		return err
	}
	if err := m.copyVersions(ctx); err != nil {
		return err
	}
	return m.copySettings(ctx)
}

func (m *Import) copySettings(ctx context.Context) error {
	m.Warnings = append(m.Warnings, m.source.skipped...)
	for _, subject := range m.source.subjects() {
		owner := cmp.Or(subject, "the source")
		// A source is often read-only only for the move, and a mode here would stop the next import.
		if value := m.source.modes[subject]; value != "" && value != ModeReadWrite {
			m.Warnings = append(m.Warnings, fmt.Sprintf("the mode %s of %s was not copied: see felixctl schema mode --help",
				value, owner))
		}
		want := m.source.configs[subject]
		if want == m.target.configs[subject] {
			continue
		}
		err := Level.Set(ctx, m.Target, subject, "") // this also resets normalize
		if err == nil && want.level != "" {
			err = Level.Set(ctx, m.Target, subject, want.level)
		}
		if err != nil {
			return err
		}
		if want.normalize == nil {
			continue
		}
		err = m.Target.Do(ctx, http.MethodPut, Level.pathOf(subject), map[string]any{"normalize": want.normalize}, nil)
		if Ignore(err, sr.ErrOperationNotPermitted) != nil {
			return err
		} else if err != nil {
			m.Warnings = append(m.Warnings, fmt.Sprintf("the normalize setting of %s was not copied: %v", owner, err))
		}
	}
	return nil
}

func (m *Import) conflicts() (problems []string) {
	byID := map[int]*version{}
	for _, v := range m.target.versions {
		byID[v.id] = v
	}
	for _, v := range m.source.versions {
		switch existing, owner := m.target.byKey[v.versionKey], byID[v.id]; {
		case owner != nil && !identical(owner.schema, v.schema):
			problems = append(problems, fmt.Sprintf("%s has ID %d, which is another schema here (%s)", v, v.id, owner))
		case existing == nil:
		case existing.id != v.id:
			problems = append(problems, fmt.Sprintf("%s has ID %d, but ID %d here", v, v.id, existing.id))
		}
	}
	return problems
}

// identical compares texts instead of parsed forms, because the GUID depends on the text.
func identical(a, b sr.Schema) bool {
	return a.Type == b.Type && a.Schema == b.Schema && slices.Equal(a.References, b.References)
}

// checkModes rejects a read-only target, and subjects that would not inherit the tenant's mode.
func (m *Import) checkModes(ctx context.Context) error {
	for _, subject := range m.source.subjects() {
		value, _, err := Mode.Get(ctx, m.Target, subject)
		if err != nil {
			return err
		}
		hasOwnMode := subject != "" && value != ""
		if hasOwnMode || value == modeReadOnly {
			return rejectf("nothing was imported because a mode is set to %s: run %s", value,
				strings.TrimSpace("felixctl schema mode --reset "+subject))
		}
	}
	return nil
}

// copyVersions never deletes a version after adding one that refers to it, which the registry would reject.
func (m *Import) copyVersions(ctx context.Context) error {
	for _, v := range slices.Backward(m.source.versions) {
		if existing := m.target.byKey[v.versionKey]; existing != nil && v.deleted && !existing.deleted {
			if err := m.Target.DeleteSchema(ctx, v.subject, v.number, sr.SoftDelete); err != nil {
				return err
			}
		}
	}
	for i, v := range m.source.versions {
		// Registering a version again restores it.
		if existing := m.target.byKey[v.versionKey]; existing == nil || existing.deleted && !v.deleted {
			var stored struct{ Warning string }
			body := sr.SubjectSchema{ID: v.id, Version: v.number, Schema: v.schema}
			err := m.Target.Do(ctx, http.MethodPost, VersionsPath(v.subject), body, &stored)
			if stored.Warning != "" {
				m.Warnings = append(m.Warnings, fmt.Sprintf("%s was copied, but %s", v, stored.Warning))
			}
			if err == nil && v.deleted {
				err = m.Target.DeleteSchema(ctx, v.subject, v.number, sr.SoftDelete)
			}
			if err != nil {
				return &StepError{"import " + v.String(), err}
			}
			m.Imported++
		}
		m.Progress(fmt.Sprintf("copied %d of %d versions", i+1, len(m.source.versions)))
	}
	return nil
}

// SkipIDs makes a registry in IMPORT mode leave n IDs unused after its highest. It imports a placeholder and deletes it,
// which works because Felix never lowers its next ID. It can be repeated.
func SkipIDs(ctx context.Context, c *sr.Client, n int) error {
	const subject = "felix.skipped-ids"
	s, err := readSnapshot(ctx, c, "target", func(string) {})
	if err != nil {
		return err
	}
	if _, interrupted := s.configs[subject]; !interrupted {
		var highest int
		for _, v := range s.versions {
			highest = max(highest, v.id)
		}
		if highest > math.MaxInt32-n {
			return nil // the registry then chooses random IDs
		}
		placeholder := sr.SubjectSchema{ID: highest + n, Version: 1, Schema: sr.Schema{
			Schema: fmt.Sprintf(`{"type":"fixed","name":"skipped","size":%d}`, highest+n),
		}}
		if err := c.Do(ctx, http.MethodPost, VersionsPath(subject), placeholder, nil); err != nil {
			return err
		}
	}
	if _, err := c.DeleteSubject(ctx, subject, sr.SoftDelete); Ignore(err, sr.ErrSubjectSoftDeleted) != nil {
		return err
	}
	_, err = c.DeleteSubject(ctx, subject, sr.HardDelete)
	return err
}
