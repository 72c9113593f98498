package ctl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// @ prints v as indented JSON in JSON mode, and header and rows as a table otherwise.
func (a *app) printResult(v any, header []string, rows [][]string) error {
	if !a.wantsJSON() {
		return a.printTable(header, rows)
	}
	text, err := encodeJSON(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = a.proc.Out.Write(text)
	return err
}

// @ returns v as JSON followed by a newline. prefix and indent work as in json.MarshalIndent. It also escapes U+007F
// to U+009F, which JSON allows but terminals may interpret as control codes.
func encodeJSON(v any, prefix, indent string) ([]byte, error) {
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

// @ reports a successful operation. It prints v in JSON mode, and the formatted message otherwise.
func (a *app) printDone(v any, format string, args ...any) error {
	if a.wantsJSON() {
		return a.printResult(v, nil, nil)
	}
	_, err := fmt.Fprintln(a.proc.Out, escapeUnprintable(fmt.Sprintf(format, args...)))
	return err
}

// @ prints header and rows in aligned columns.
func (a *app) printTable(header []string, rows [][]string) error {
	_, err := a.proc.Out.Write(alignColumns(nil, append([][]string{header}, rows...)))
	return err
}

// @ prints aligned name-value pairs, one per line.
func (a *app) printFields(rows [][]string) error {
	_, err := a.proc.Out.Write(alignColumns(nil, rows))
	return err
}

// @ prints a blank line between output sections if needed is true.
func (a *app) printSeparator(needed bool) error {
	if !needed {
		return nil
	}
	_, err := io.WriteString(a.proc.Out, "\n")
	return err
}

// @ appends a column to a table, unless all its cells are empty. cells must have one entry per row.
func withOptionalColumn(header []string, rows [][]string, name string, cells []string) ([]string, [][]string) {
	if !slices.ContainsFunc(cells, func(c string) bool { return c != "" }) {
		return header, rows
	}
	for i := range rows {
		rows[i] = append(rows[i], cells[i])
	}
	return append(header, name), rows
}

// @ is the value of the RESULT column for a failed operation.
const resultFailed = "failed"

// @ collects the per-item outcomes of a command that operates on several resources.
type results[T any] struct {
	list   []T
	rows   [][]string
	failed error
}

// @ records one outcome. line is its JSON form. Its table row is cells followed by word, or by "failed" if err is not
// nil.
func (r *results[T]) add(line T, word string, err error, cells ...string) {
	if err != nil {
		word, r.failed = resultFailed, errors.Join(r.failed, err)
	}
	r.list, r.rows = append(r.list, line), append(r.rows, append(cells, word))
}

// @ prints all outcomes and returns the joined errors of the failed items.
func (r *results[T]) print(a *app, header ...string) error {
	if r.list == nil {
		r.list = []T{}
	}
	return errors.Join(a.printResult(r.list, append(header, "RESULT"), r.rows), r.failed)
}

// @ returns err.Error(), or "" if err is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

const columnGap = "  "

// @ renders rows as aligned text and escapes unprintable characters. widths holds the minimum column widths and is
// updated in place, so that later calls line up with earlier ones.
func alignColumns(widths []int, rows [][]string) []byte {
	cells := make([][]string, len(rows))
	for i, row := range rows {
		cells[i] = make([]string, len(row))
		for j, c := range row {
			cells[i][j] = escapeUnprintable(c)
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

// @ streams a table or JSON array to standard output without holding the whole list in memory. Columns widen when
// later rows need more space.
type listWriter struct {
	app          *app
	header       []string
	widths       []int
	rows         [][]string
	wrote        bool
	n            int
	lastProgress time.Time
}

// @ is the number of table rows that are buffered and aligned together.
const listChunkRows = 500

func (a *app) newListWriter(header ...string) *listWriter {
	return &listWriter{app: a, header: header, widths: make([]int, len(header)), lastProgress: time.Now()}
}

// @ appends one item: v in JSON mode, and the row cells otherwise.
func (l *listWriter) add(v any, cells ...string) error {
	l.n++
	if !l.app.wantsJSON() {
		l.rows = append(l.rows, cells)
		if len(l.rows) < listChunkRows {
			return nil
		}
		l.app.progressf(&l.lastProgress, "%d so far", l.n)
		return l.writeRows()
	}
	text, err := encodeJSON(v, "  ", "  ")
	if err != nil {
		return err
	}
	before := ",\n  "
	if !l.wrote {
		before, l.wrote = "[\n  ", true
	}
	_, err = l.app.proc.Out.Write(append([]byte(before), bytes.TrimSuffix(text, []byte("\n"))...))
	return err
}

func (l *listWriter) writeRows() error {
	rows := l.rows
	if !l.wrote {
		rows, l.wrote = append([][]string{l.header}, rows...), true
	}
	l.rows = nil
	_, err := l.app.proc.Out.Write(alignColumns(l.widths, rows))
	return err
}

// @ flushes the buffered rows or closes the JSON array. Do not call it after an error: an unterminated array keeps
// scripts from mistaking a partial list for a complete one.
func (l *listWriter) finish() error {
	if !l.app.wantsJSON() {
		if len(l.rows) > 0 || !l.wrote {
			return l.writeRows()
		}
		return nil
	}
	text := "\n]\n"
	if !l.wrote {
		text = "[]\n"
	}
	_, err := io.WriteString(l.app.proc.Out, text)
	return err
}

// @ prints a progress message at most once per ProgressInterval and updates *lastProgress. It prints only if standard
// error is a terminal and standard output is not.
func (a *app) progressf(lastProgress *time.Time, format string, args ...any) {
	now := time.Now()
	if !a.proc.ErrTerminal || a.proc.OutTerminal || now.Sub(*lastProgress) < progressInterval {
		return
	}
	*lastProgress = now
	a.infof(format, args...)
}

// @ prints an informational message to standard error. It does nothing in JSON mode.
func (a *app) infof(format string, args ...any) {
	if !a.wantsJSON() {
		a.writeStderr(fmt.Sprintf(format, args...))
	}
}

// @ writes text and a newline to standard error. On a terminal it escapes control characters, because text may
// include untrusted server messages.
func (a *app) writeStderr(text string) {
	if a.proc.ErrTerminal {
		lines := strings.Split(text, "\n")
		for i, line := range lines {
			lines[i] = escapeUnprintable(line)
		}
		text = strings.Join(lines, "\n")
	}
	a.errMu.Lock()
	defer a.errMu.Unlock()
	_, _ = fmt.Fprintln(a.proc.Err, text) // diagnostics are best effort
}

// @ writes v to standard error as one line of JSON.
func (a *app) writeStderrJSON(v any) {
	text, _ := encodeJSON(v, "", "") // encoding strings and numbers cannot fail
	a.errMu.Lock()
	defer a.errMu.Unlock()
	_, _ = a.proc.Err.Write(text) // diagnostics are best effort
}

// @ prints a non-fatal problem to standard error. In JSON mode it prints {"warning": "..."}.
func (a *app) warnf(format string, args ...any) {
	if a.wantsJSON() {
		a.writeStderrJSON(map[string]string{"warning": fmt.Sprintf(format, args...)})
		return
	}
	a.infof(format, args...)
}

// @ reports whether f is a terminal.
func IsTerminal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}

// @ escapes control characters and invalid UTF-8 so that s is safe to print to a terminal.
func escapeUnprintable(s string) string {
	clean := true
	for _, r := range s {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			clean = false
			break
		}
	}
	if clean {
		return s
	}
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

// @ formats n, or returns "-" if n is negative (unknown).
func intOrDash(n int64) string {
	if n < 0 {
		return "-"
	}
	return strconv.FormatInt(n, 10)
}

// @ formats a byte count with binary units, as in "1.5 MiB". It returns "-" if n is negative.
func formatBytes(n int64) string {
	switch {
	case n < 0:
		return "-"
	case n < 1<<10:
		return strconv.FormatInt(n, 10) + " B"
	case n < 1<<20:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	default:
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	}
}

// @ formats b as "yes" or "no".
func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func joinCommas[T any](list []T) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = fmt.Sprint(v)
	}
	return strings.Join(parts, ",")
}
