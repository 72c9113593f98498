package cli

import (
	"fmt"
	"strings"
	"time"
)

// statusLogInterval is the minimum time between two updates of a StatusLine that is not on a terminal.
const statusLogInterval = 5 * time.Second

// StatusLine is a line on standard error that a terminal updates in place. It prints nothing in JSON mode.
type StatusLine struct {
	app           *App
	text, printed string
	printedAt     time.Time
}

// NewStatusLine returns an empty StatusLine. Close it before printing anything else.
func (a *App) NewStatusLine() *StatusLine { return &StatusLine{app: a} }

// Set replaces the text.
func (l *StatusLine) Set(text string) {
	if l.text = text; l.app.Proc.ErrTerminal || time.Since(l.printedAt) >= statusLogInterval {
		l.print()
	}
}

func (l *StatusLine) print() {
	if l.text == l.printed || l.app.WantsJSON() {
		return
	}
	l.printed, l.printedAt = l.text, time.Now()
	if l.app.Proc.ErrTerminal {
		_, _ = fmt.Fprint(l.app.Proc.Err, "\r\x1b[K", EscapeUnprintable(l.text))
	} else {
		l.app.writeStderr(l.text)
	}
}

// Close prints the final text and ends the line.
func (l *StatusLine) Close() {
	if l.print(); l.app.Proc.ErrTerminal && l.printed != "" {
		l.app.writeStderr("")
	}
}

// ProgressBar draws the share that done has of total, which must be positive.
func ProgressBar(done, total int) string {
	const width = 20
	return fmt.Sprintf("[%-*s]", width, strings.Repeat("#", width*done/total))
}
