package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"
)

// PrintResult prints v as indented JSON in JSON mode, and header and rows as a table otherwise.
func (a *App) PrintResult(v any, header []string, rows [][]string) error {
	if !a.WantsJSON() {
		return a.PrintTable(header, rows)
	}
	text, err := encodeResult(v, "")
	if err != nil {
		return err
	}
	_, err = a.Proc.Out.Write(text)
	return err
}

// EncodeJSON returns v as JSON followed by a newline. prefix and indent work as in json.MarshalIndent. It also escapes
// U+007F to U+009F, which JSON allows but terminals may interpret as control codes.
func EncodeJSON(v any, prefix, indent string) ([]byte, error) {
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	enc.SetIndent(prefix, indent)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	return escapeControls(text.Bytes()), nil
}

// escapeControls escapes U+007F to U+009F in valid JSON.
func escapeControls(text []byte) []byte {
	const c1 = "\xc2" // UTF-8 lead byte of U+0080 to U+00BF
	if !bytes.ContainsAny(text, "\x7f") && !bytes.Contains(text, []byte(c1)) {
		return text
	}
	var out []byte
	for _, r := range string(text) {
		if r >= 0x7f && r <= 0x9f {
			out = fmt.Appendf(out, `\u%04x`, r)
		} else {
			out = utf8.AppendRune(out, r)
		}
	}
	return out
}

// PrintDone reports a successful operation. It prints v in JSON mode, and the formatted message otherwise.
func (a *App) PrintDone(v any, format string, args ...any) error {
	if a.WantsJSON() {
		return a.PrintResult(v, nil, nil)
	}
	_, err := fmt.Fprintln(a.Proc.Out, EscapeUnprintable(fmt.Sprintf(format, args...)))
	return err
}

// PrintTable prints header and rows in aligned columns.
func (a *App) PrintTable(header []string, rows [][]string) error {
	_, err := a.Proc.Out.Write(alignColumns(nil, append([][]string{header}, rows...)))
	return err
}

// PrintFields prints aligned name-value pairs, one per line.
func (a *App) PrintFields(rows [][]string) error {
	_, err := a.Proc.Out.Write(alignColumns(nil, rows))
	return err
}

// PrintSeparator prints a blank line between output sections if needed is true.
func (a *App) PrintSeparator(needed bool) error {
	if !needed {
		return nil
	}
	_, err := io.WriteString(a.Proc.Out, "\n")
	return err
}

// WithOptionalColumn appends a column to a table, unless all its cells are empty. cells must have one entry per row.
func WithOptionalColumn(header []string, rows [][]string, name string, cells []string) ([]string, [][]string) {
	if !slices.ContainsFunc(cells, func(c string) bool { return c != "" }) {
		return header, rows
	}
	for i := range rows {
		rows[i] = append(rows[i], cells[i])
	}
	return append(header, name), rows
}

// ResultFailed is the value of the RESULT column for a failed operation.
const ResultFailed = "failed"

// Results collects the per-item outcomes of a command that operates on several resources.
type Results[T any] struct {
	list   []T
	rows   [][]string
	failed error
}

// Add records one outcome. line is its JSON form. Its table row is cells followed by word, or by "failed" if err is not
// nil.
func (r *Results[T]) Add(line T, word string, err error, cells ...string) {
	if err != nil {
		word, r.failed = ResultFailed, errors.Join(r.failed, err)
	}
	r.list, r.rows = append(r.list, line), append(r.rows, append(cells, word))
}

// Print prints all outcomes and returns the joined errors of the failed items.
func (r *Results[T]) Print(a *App, header ...string) error {
	if r.list == nil {
		r.list = []T{}
	}
	return errors.Join(a.PrintResult(r.list, append(header, "RESULT"), r.rows), r.failed)
}

const columnGap = "  "

// alignColumns renders rows as aligned text and escapes unprintable characters. widths holds the minimum column widths
// and is updated in place, so that later calls line up with earlier ones.
func alignColumns(widths []int, rows [][]string) []byte {
	cells := make([][]string, len(rows))
	for i, row := range rows {
		cells[i] = make([]string, len(row))
		for j, c := range row {
			cells[i][j] = EscapeUnprintable(c)
			for j >= len(widths) {
				widths = append(widths, 0)
			}
			if j < len(row)-1 {
				widths[j] = max(widths[j], utf8.RuneCountInString(cells[i][j]))
			}
		}
	}
	var out []byte
	for _, row := range cells {
		for j, c := range row {
			out = append(out, c...)
			if j < len(row)-1 {
				for range widths[j] - utf8.RuneCountInString(c) {
					out = append(out, ' ')
				}
				out = append(out, columnGap...)
			}
		}
		out = append(bytes.TrimRight(out, " "), '\n')
	}
	return out
}

// ListWriter streams a table or JSON array to standard output without holding the whole list in memory. Columns widen
// when later rows need more space.
type ListWriter struct {
	app          *App
	header       []string
	widths       []int
	rows         [][]string
	wrote        bool
	n            int
	lastProgress time.Time
}

// listChunkRows is the number of table rows that are buffered and aligned together.
const listChunkRows = 500

// NewListWriter returns a ListWriter with the given table header.
func (a *App) NewListWriter(header ...string) *ListWriter {
	return &ListWriter{app: a, header: header, widths: make([]int, len(header)), lastProgress: time.Now()}
}

// Add appends one item: v in JSON mode, and the row cells otherwise.
func (l *ListWriter) Add(v any, cells ...string) error {
	l.n++
	if !l.app.WantsJSON() {
		l.rows = append(l.rows, cells)
		if len(l.rows) < listChunkRows {
			return nil
		}
		l.app.Progressf(&l.lastProgress, "%d so far", l.n)
		return l.writeRows()
	}
	text, err := encodeResult(v, "  ")
	if err != nil {
		return err
	}
	before := ",\n  "
	if !l.wrote {
		before, l.wrote = "[\n  ", true
	}
	_, err = l.app.Proc.Out.Write(append([]byte(before), bytes.TrimSuffix(text, []byte("\n"))...))
	return err
}

func (l *ListWriter) writeRows() error {
	rows := l.rows
	if !l.wrote {
		rows, l.wrote = append([][]string{l.header}, rows...), true
	}
	l.rows = nil
	_, err := l.app.Proc.Out.Write(alignColumns(l.widths, rows))
	return err
}

// Finish flushes the buffered rows or closes the JSON array. Do not call it after an error: an unterminated array keeps
// scripts from mistaking a partial list for a complete one.
func (l *ListWriter) Finish() error {
	if !l.app.WantsJSON() {
		if len(l.rows) > 0 || !l.wrote {
			return l.writeRows()
		}
		return nil
	}
	text := "\n]\n"
	if !l.wrote {
		text = "[]\n"
	}
	_, err := io.WriteString(l.app.Proc.Out, text)
	return err
}

// Progressf prints a progress message at most once per ProgressInterval and updates *lastProgress. It prints only if
// standard error is a terminal and standard output is not.
func (a *App) Progressf(lastProgress *time.Time, format string, args ...any) {
	now := time.Now()
	if !a.Proc.ErrTerminal || a.Proc.OutTerminal || now.Sub(*lastProgress) < ProgressInterval {
		return
	}
	*lastProgress = now
	a.Infof(format, args...)
}

// Infof prints an informational message to standard error. It does nothing in JSON mode.
func (a *App) Infof(format string, args ...any) {
	if !a.WantsJSON() {
		a.writeStderr(fmt.Sprintf(format, args...))
	}
}

// writeStderr writes text and a newline to standard error. On a terminal it escapes control characters, because text
// may include untrusted server messages.
func (a *App) writeStderr(text string) {
	if a.Proc.ErrTerminal {
		lines := strings.Split(text, "\n")
		for i, line := range lines {
			lines[i] = EscapeUnprintable(line)
		}
		text = strings.Join(lines, "\n")
	}
	a.errMu.Lock()
	defer a.errMu.Unlock()
	_, _ = fmt.Fprintln(a.Proc.Err, text) // diagnostics are best effort
}

// writeStderrJSON writes v to standard error as one line of JSON.
func (a *App) writeStderrJSON(v any) {
	text, _ := EncodeJSON(v, "", "") // encoding strings and numbers cannot fail
	a.errMu.Lock()
	defer a.errMu.Unlock()
	_, _ = a.Proc.Err.Write(text) // diagnostics are best effort
}

// Warnf prints a non-fatal problem to standard error. In JSON mode it prints {"warning": "..."}.
func (a *App) Warnf(format string, args ...any) {
	if a.WantsJSON() {
		a.writeStderrJSON(map[string]string{"warning": fmt.Sprintf(format, args...)})
		return
	}
	a.Infof(format, args...)
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool {
	return term.IsTerminal(int(f.Fd()))
}

// DeleteResult is the outcome of deleting one resource.
type DeleteResult struct {
	Name    string `json:"name"`
	Deleted bool   `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

// PrintObject prints v in JSON mode, and one name-value pair per line otherwise.
func (a *App) PrintObject(v any, fields [][]string) error {
	if a.WantsJSON() {
		return a.PrintResult(v, nil, nil)
	}
	return a.PrintFields(fields)
}

// ProgressInterval is the minimum time between progress messages.
const ProgressInterval = 2 * time.Second
