package console

import (
	"encoding/json"
	"fmt"
	"html/template"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
)

var templateFuncs = template.FuncMap{
	"link":       link,
	"asset":      func(name string) string { return Root + "/static/" + name + "?v=" + assetVersion() },
	"schemaLink": schemaLink,
	"owner":      ownerName,
	"icon":       icon,
	"count":      func(n any) string { return formatCount(toInt(n)) },
	"bytes":      func(n any) string { return formatBytes(toInt(n)) },
	"plural":     func(n any, noun string) string { return plural(toInt(n), noun) },
	"add":        func(a, b any) int64 { return toInt(a) + toInt(b) },
	"duration":   formatDuration,
	"time":       func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.000 MST") },
	"second":     func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") },
	"join":       strings.Join,
	"list":       func(items ...any) []any { return items },
	"payload":    func(b []byte) payload { return newPayload(b, "", previewBytes) },
	"json": func(v any) (string, error) {
		text, err := json.Marshal(v)
		return string(text), err
	},
}

// link returns the path of a page.
func link(segments ...any) string {
	texts := make([]string, len(segments))
	for i, s := range segments {
		texts[i] = fmt.Sprint(s)
	}
	return joinPath(Root, texts)
}

// icon returns an element that shows a symbol from static/icons.svg.
func icon(name string) template.HTML {
	return template.HTML(fmt.Sprintf( //nolint:gosec // the name is escaped
		`<svg class="icon" aria-hidden="true"><use href="%s/static/icons.svg?v=%s#%s"/></svg>`,
		Root, assetVersion(), template.HTMLEscapeString(name),
	))
}

// toInt converts any number, or a pointer to one, so that templates can pass their fields as they are.
func toInt(n any) int64 {
	switch v := reflect.Indirect(reflect.ValueOf(n)); {
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return int64(v.Uint()) //nolint:gosec // for display only
	case v.CanFloat():
		return int64(math.Round(v.Float()))
	default:
		return 0
	}
}

func formatCount(n int64) string {
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func plural(n int64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return formatCount(n) + " " + noun
}

func formatBytes(n int64) string {
	size, units := float64(n), []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return strings.TrimSuffix(strconv.FormatFloat(size, 'f', 1, 64), ".0") + " " + units[0]
}

// formatDuration returns d in its two largest units, such as "2d 3h".
func formatDuration(d time.Duration) string {
	units := []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second}
	for i, unit := range units {
		if d < unit {
			continue
		}
		text := fmt.Sprintf("%d%c", d/unit, "dhms"[i])
		if i+1 < len(units) && d%unit >= units[i+1] {
			text += fmt.Sprintf(" %d%c", d%unit/units[i+1], "dhms"[i+1])
		}
		return text
	}
	return fmt.Sprintf("%dms", d.Milliseconds())
}
