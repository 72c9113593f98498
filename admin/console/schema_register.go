package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/aymanbagabas/go-udiff"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/schemas/format"
)

// maxDiffLines limits the difference that a page shows.
const maxDiffLines = 2000

var schemaTypes = map[string]sr.SchemaType{"Avro": sr.TypeAvro, "Protobuf": sr.TypeProtobuf, "JSON": sr.TypeJSON}

// schemaDraft is the page that registers a version.
type schemaDraft struct {
	Subject, Type, Text string
	Latest              *schemaPage // nil for a new subject
	Verdict             *verdict    // set once the form has been submitted
}

// verdict is the result of checking a draft.
type verdict struct {
	Existing int      // the version that already has the schema, or 0
	Problems []string // why the schema cannot be registered
	Invalid  bool     // the problems are not about compatibility
	Diff     []diffLine
	Omitted  int // lines of the difference
}

// diffLine is a line of a unified diff. Class is added, removed or hunk, or empty for context.
type diffLine struct{ Class, Text string }

// Base returns the version with which the draft was compared, or 0.
func (d *schemaDraft) Base() int {
	if d.Latest == nil {
		return 0
	}
	return d.Latest.Version
}

// readDraft returns the submitted form, or else the latest version. It returns the form even with an error.
func readDraft(r *request) (d *schemaDraft, err error) {
	d = &schemaDraft{Subject: r.value("name"), Type: "Avro"}
	if d.Subject != "" {
		if d.Latest, err = describeSchema(r, d.Subject, "latest"); err == nil {
			d.Type, d.Text = d.Latest.Format(), indentSchema(d.Latest.Schema)
		} else if d.Latest = nil; statusOf(err) == http.StatusNotFound {
			err = nil
		}
	}
	if r.http.Method == http.MethodPost {
		d.Type, d.Text = r.value("type"), r.textArea("schema")
	}
	return d, err
}

// indentSchema indents JSON, unless that would make it much larger.
func indentSchema(text string) string {
	var indented bytes.Buffer
	if canIndent(text) && json.Indent(&indented, []byte(text), "", "  ") == nil {
		text = indented.String()
	}
	return strings.TrimSpace(text) + "\n"
}

// maxIndentGrowth limits the indentation of a schema to a multiple of its size. Ordinary schemas need far less.
const maxIndentGrowth = 16

// canIndent reports whether text is JSON whose indentation stays within maxIndentGrowth and the size limit of a schema.
// A long list that is deeply nested would exceed them.
func canIndent(text string) bool {
	d := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true))
	for added := 0; added <= min(maxIndentGrowth*len(text), format.MaxBytes); {
		if _, err := d.ReadToken(); err != nil {
			return errors.Is(err, io.EOF)
		}
		added += 1 + d.StackDepth() // a line has two spaces for each level, and usually two tokens
	}
	return false
}

// schema returns the draft for the registry. It has the references of the latest version.
func (d *schemaDraft) schema() (sr.Schema, error) {
	kind, known := schemaTypes[d.Type]
	switch {
	case d.Subject == "" || !known:
		return sr.Schema{}, invalid("Enter a subject, and select the type of its schema.")
	case len(d.Text) > format.MaxBytes:
		return sr.Schema{}, invalid("A schema can have at most %s.", units.FormatBytes(format.MaxBytes))
	}
	if _, err := textfile.ToUTF8([]byte(d.Text)); err != nil { // the client would replace those characters
		return sr.Schema{}, invalid("%s", messageOf(err))
	}
	s := sr.Schema{Schema: d.Text, Type: kind}
	if d.Latest != nil {
		s.References = d.Latest.References
	}
	return s, nil
}

func loadDraft(r *request) (any, error) {
	d, err := readDraft(r)
	if r.http.Method != http.MethodPost {
		return d, err
	}
	if d.Verdict = new(verdict); err == nil {
		err = d.check(r)
	}
	if status := statusOf(err); status == http.StatusBadRequest || status == http.StatusUnprocessableEntity ||
		status == http.StatusForbidden {
		d.Verdict.Problems, d.Verdict.Invalid, err = []string{messageOf(err)}, true, nil // keep the user's text
	}
	return d, err
}

// check fills d.Verdict.
func (d *schemaDraft) check(r *request) error {
	s, err := d.schema()
	if err != nil {
		return err
	}
	release, err := r.acquireRead(r.ctx) // limits the memory of the comparisons
	if err != nil {
		return err
	}
	defer release()
	if err := d.compareText(r, format.Type(s.Type.String())); err != nil {
		return err
	}
	registry, subject := newRegistryClient(r), subjectPath(d.Subject)
	var existing schemaVersion
	err = registryError(registry.Do(r.ctx, http.MethodPost, "/subjects"+subject, s, &existing))
	if d.Verdict.Existing = existing.Version; statusOf(err) != http.StatusNotFound {
		return err
	}
	var result sr.CheckCompatibilityResult
	err = registry.Do(sr.WithParams(r.ctx, sr.Verbose), http.MethodPost,
		"/compatibility/subjects"+subject+"/versions", s, &result)
	if d.Verdict.Problems = result.Messages; err == nil && result.Is {
		d.Verdict.Problems = nil
	} else if len(result.Messages) == 0 {
		d.Verdict.Problems = []string{"The registry gives no reason."}
	}
	return registryError(err)
}

// compareText fills d.Verdict with the difference from the latest version.
func (d *schemaDraft) compareText(r *request, kind format.Type) error {
	release, err := r.acquireParser(r.ctx)
	if err != nil {
		return err
	}
	defer release()
	before, after := "", d.Text
	if d.Latest != nil {
		before = indentSchema(d.Latest.Schema)
	}
	// The registry stores its own spelling, which is not a change. A schema with references is compared as it was entered.
	if parsed, err := format.Parse(kind, d.Text, nil); err == nil {
		after = parsed.Text()
	}
	d.Verdict.Diff, d.Verdict.Omitted = diffLines(before, indentSchema(after))
	return nil
}

func diffLines(before, after string) (lines []diffLine, omitted int) {
	classes := map[byte]string{'+': "added", '-': "removed", '@': "hunk"}
	_, hunks, _ := strings.Cut(udiff.Unified("a", "b", before, after), "+++ b\n")
	for line := range strings.Lines(hunks) {
		if len(lines) == maxDiffLines {
			omitted++
			continue
		}
		lines = append(lines, diffLine{classes[line[0]], strings.TrimSuffix(line, "\n")})
	}
	return lines, omitted
}

func draftCommand(verb string) func(*request) command {
	return func(r *request) command {
		return felixctl("schema", verb).arg(r.value("name")).arg("FILE").flag("type",
			strings.ToLower(cmp.Or(r.value("type"), "Avro")))
	}
}

func registerSchema(r *request) (outcome, error) {
	d, err := readDraft(r)
	if err != nil {
		return outcome{}, err
	}
	s, err := d.schema()
	if err != nil {
		return outcome{}, err
	}
	if r.value("base") != strconv.Itoa(d.Base()) {
		return outcome{}, invalid("The subject has changed since the check. Review the new difference, and register again.")
	}
	var stored schemaVersion
	err = newRegistryClient(r).Do(r.ctx, http.MethodPost, "/subjects"+subjectPath(d.Subject)+"/versions", s, &stored)
	return outcome{
		message: fmt.Sprintf("Registered the schema with ID %d in %s.", stored.ID, d.Subject), next: schemaLink(d.Subject, 0),
	}, registryError(err)
}
