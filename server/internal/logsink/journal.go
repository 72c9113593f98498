package logsink

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"go.uber.org/zap/zapcore"
)

// IsJournal reports whether w is the stream to systemd's journal that environ names. The variable alone is not enough,
// because a process with redirected output inherits it. See JOURNAL_STREAM in systemd.exec(5).
func IsJournal(w io.Writer, environ []string) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	if err != nil {
		return false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && slices.Contains(environ, fmt.Sprintf("JOURNAL_STREAM=%d:%d", st.Dev, st.Ino))
}

// WithPriority returns text with the syslog priority of level before each line, because the journal makes an entry of
// each line. See sd-daemon(3).
func WithPriority(level zapcore.Level, text []byte) []byte {
	var prefix string
	switch {
	case level >= zapcore.ErrorLevel:
		prefix = "<3>"
	case level == zapcore.WarnLevel:
		prefix = "<4>"
	case level == zapcore.InfoLevel:
		prefix = "<6>"
	default:
		prefix = "<7>"
	}
	var out []byte
	for line := range bytes.Lines(text) {
		out = append(append(out, prefix...), line...)
	}
	return out
}
