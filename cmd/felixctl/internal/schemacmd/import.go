package schemacmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// maxListedProblems limits the length of the error that rejects an import.
const maxListedProblems = 20

func (a *app) importCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import URL", Short: "Copy another registry, keeping its IDs", Args: cli.ExactArgs(1),
		Long: `Copy the registry at URL, with its IDs, versions, references and soft-deleted versions. Its compatibility
levels and normalize settings, including the global ones, replace yours. Its modes and other settings are
listed as warnings. A schema that Felix cannot parse is copied too, with a warning. Nothing is changed if an ID
or version conflicts with yours, or if the source uses contexts, rules or metadata. Repeat the command to copy
later changes.

Your registry is in IMPORT mode during the copy, and in READWRITE mode afterwards. An interrupted import stays
in IMPORT mode until you repeat it, so that new schemas cannot take the remaining IDs.

The source receives only the credentials in URL and --source-secret-file.`,
		Example: "  felixctl schema import http://registry.example:8081\n" +
			"  felixctl schema import https://KEY@registry.example --source-secret-file key.secret",
	}
	caFile := cmd.Flags().String("source-ca-file", "", "PEM file of CA certificates for verifying the source")
	secretFile := cmd.Flags().String("source-secret-file", "", "file containing the secret of the user in URL")
	cmd.RunE = a.withRegistry(func(ctx context.Context, c *sr.Client, args []string) error {
		conf := &tls.Config{MinVersion: tls.VersionTLS12}
		if err := cli.LoadTLSFiles(conf, *caFile, "source-ca-file", "", ""); err != nil {
			return err
		}
		source, err := a.NewRegistry(args[0], conf, func(req *http.Request) error {
			if *secretFile == "" {
				return nil
			}
			secret, err := cli.LoadToken("", *secretFile, "source-secret-file")
			req.SetBasicAuth(req.URL.User.Username(), secret)
			return err
		})
		if err != nil {
			return err
		}
		defer source.Close()
		m := importer{client: c, status: a.NewStatusLine()}
		err = m.run(ctx, source.Client)
		for _, warning := range m.warnings {
			a.Warnf("%s", warning)
		}
		if err != nil {
			if m.inImportMode {
				a.Warnf("the registry may still be in IMPORT mode, which rejects new schemas: repeat the import, or run " +
					"felixctl schema mode --set readwrite")
			}
			return err
		}
		subjects, present := len(m.source.configs)-1, len(m.source.versions)-m.imported
		return a.PrintDone(map[string]int{"subjects": subjects, "imported": m.imported, "already_present": present},
			"imported %s of %s (%d already present)", cli.CountNoun(m.imported, "version"),
			cli.CountNoun(subjects, "subject"), present)
	})
	return cmd
}

// importer holds the state of one import.
type importer struct {
	client         *sr.Client // of the target
	status         *cli.StatusLine
	source, target *snapshot
	inImportMode   bool
	imported       int
	warnings       []string
}

func (m *importer) run(ctx context.Context, source *sr.Client) (err error) {
	defer m.status.Close()
	if m.source, err = readSnapshot(ctx, source, "source", m.status); err != nil {
		return err
	}
	m.source.sortByDependency()
	if m.target, err = readSnapshot(ctx, m.client, "target", m.status); err != nil {
		return err
	}
	if problems := slices.Concat(m.source.unsupported, m.conflicts()); len(problems) > 0 {
		return cli.RejectedErrorf("nothing was imported because of %s:\n  %s", cli.CountNoun(len(problems), "problem"),
			strings.Join(problems[:min(len(problems), maxListedProblems)], "\n  "))
	}
	if err := m.checkModes(ctx); err != nil {
		return err
	}
	err = cli.RegistryError(mode.set(sr.WithParams(ctx, sr.Force), m.client, "", modeImport))
	m.inImportMode = err == nil || cli.ExitStatusOf(err) != cli.ExitRejected
	if err != nil {
		return err
	}
	if err := m.copyVersions(ctx); err != nil {
		return err
	}
	if err := m.copySettings(ctx); err != nil {
		return err
	}
	return mode.set(ctx, m.client, "", modeReadWrite)
}

func (m *importer) copySettings(ctx context.Context) error {
	m.warnings = append(m.warnings, m.source.skipped...)
	for _, subject := range m.source.subjects() {
		owner := cmp.Or(subject, "the source")
		// A source is often read-only only for the move, and a mode here would stop the next import.
		if value := m.source.modes[subject]; value != "" && value != modeReadWrite {
			m.warnings = append(m.warnings, fmt.Sprintf("the mode %s of %s was not copied: see felixctl schema mode --help",
				value, owner))
		}
		want := m.source.configs[subject]
		if want == m.target.configs[subject] {
			continue
		}
		err := level.set(ctx, m.client, subject, "") // this also resets normalize
		if err == nil && want.level != "" {
			err = level.set(ctx, m.client, subject, want.level)
		}
		if err != nil {
			return err
		}
		if want.normalize == nil {
			continue
		}
		err = m.client.Do(ctx, http.MethodPut, level.pathOf(subject), map[string]any{"normalize": want.normalize}, nil)
		if ignore(err, sr.ErrOperationNotPermitted) != nil {
			return err
		} else if err != nil {
			m.warnings = append(m.warnings, fmt.Sprintf("the normalize setting of %s was not copied: %v", owner, err))
		}
	}
	return nil
}

func (m *importer) conflicts() (problems []string) {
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
func (m *importer) checkModes(ctx context.Context) error {
	for _, subject := range m.source.subjects() {
		value, _, err := mode.get(ctx, m.client, subject)
		if err != nil {
			return err
		}
		hasOwnMode := subject != "" && value != ""
		if hasOwnMode || value == modeReadOnly {
			return cli.RejectedErrorf("nothing was imported because a mode is set to %s: run %s", value,
				strings.TrimSpace("felixctl schema mode --reset "+subject))
		}
	}
	return nil
}

// copyVersions never deletes a version after adding one that refers to it, which the registry would reject.
func (m *importer) copyVersions(ctx context.Context) error {
	for _, v := range slices.Backward(m.source.versions) {
		if existing := m.target.byKey[v.versionKey]; existing != nil && v.deleted && !existing.deleted {
			if err := m.client.DeleteSchema(ctx, v.subject, v.number, sr.SoftDelete); err != nil {
				return err
			}
		}
	}
	for i, v := range m.source.versions {
		// Registering a version again restores it.
		if existing := m.target.byKey[v.versionKey]; existing == nil || existing.deleted && !v.deleted {
			var stored storedSchema
			body := sr.SubjectSchema{ID: v.id, Version: v.number, Schema: v.schema}
			err := m.client.Do(ctx, http.MethodPost, versionsPath(v.subject), body, &stored)
			if stored.Warning != "" {
				m.warnings = append(m.warnings, fmt.Sprintf("%s was copied, but %s", v, stored.Warning))
			}
			if err == nil && v.deleted {
				err = m.client.DeleteSchema(ctx, v.subject, v.number, sr.SoftDelete)
			}
			if err != nil {
				return cli.WithOp("import "+v.String(), cli.RegistryError(err))
			}
			m.imported++
		}
		m.status.Set(fmt.Sprintf("copied %d of %d versions", i+1, len(m.source.versions)))
	}
	return nil
}
