package config

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"

	"github.com/felixlog/felix/server/internal/logsink"
)

// logLevels is the parsed log setting: a default level and overrides by logger name.
type logLevels struct {
	base       zapcore.Level
	components map[string]zapcore.Level
}

// parseLevels parses a comma-separated list of "level" and "component=level" entries.
func parseLevels(s string) (logLevels, error) {
	out := logLevels{base: zapcore.InfoLevel, components: map[string]zapcore.Level{}}
	out.components["audit"] = zapcore.InfoLevel // only an explicit entry turns off the audit log
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		component, text, named := strings.Cut(part, "=")
		if !named {
			component, text = "", part
		}
		level, err := zapcore.ParseLevel(text)
		if err != nil || level > zapcore.ErrorLevel {
			return logLevels{}, fmt.Errorf("%q is not one of debug, info, warn, error", text)
		}
		if named {
			out.components[component] = level
		} else {
			out.base = level
		}
	}
	return out, nil
}

// levelFor returns the level of the longest component that is a dotted prefix of logger, or the default level.
func (l logLevels) levelFor(logger string) zapcore.Level {
	for name := logger; name != ""; {
		if level, ok := l.components[name]; ok {
			return level
		}
		dot := strings.LastIndexByte(name, '.')
		if dot < 0 {
			break
		}
		name = name[:dot]
	}
	return l.base
}

// lowest returns the most verbose configured level.
func (l logLevels) lowest() zapcore.Level {
	low := l.base
	for _, level := range l.components {
		low = min(low, level)
	}
	return low
}

// LogFilter holds the levels of a running logger.
type LogFilter struct {
	current atomic.Pointer[logLevels]
	lowest  zap.AtomicLevel
}

// Set replaces the levels with a value of the log setting.
func (f *LogFilter) Set(text string) error {
	l, err := parseLevels(text)
	if err != nil {
		return err
	}
	f.current.Store(&l)
	f.lowest.SetLevel(l.lowest())
	return nil
}

// componentCore is a zapcore.Core that filters entries by the level configured for their logger name.
type componentCore struct {
	zapcore.Core
	audit  zapcore.Core
	levels *LogFilter
}

// Check drops entries below their component's level.
func (c componentCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	switch {
	case e.Level < c.levels.current.Load().levelFor(e.LoggerName):
		return ce
	case e.LoggerName == "audit":
		return c.audit.Check(e, ce)
	default:
		return c.Core.Check(e, ce)
	}
}

// With returns a child core with the same filter.
func (c componentCore) With(fields []zapcore.Field) zapcore.Core {
	return componentCore{Core: c.Core.With(fields), audit: c.audit.With(fields), levels: c.levels}
}

// journalEncoder adds the priorities of systemd's journal.
type journalEncoder struct{ zapcore.Encoder }

// Clone implements zapcore.Encoder.
func (e journalEncoder) Clone() zapcore.Encoder { return journalEncoder{e.Encoder.Clone()} }

// EncodeEntry implements zapcore.Encoder.
func (e journalEncoder) EncodeEntry(entry zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	b, err := e.Encoder.EncodeEntry(entry, fields)
	if err != nil {
		return nil, err
	}
	text := logsink.WithPriority(entry.Level, b.Bytes())
	b.Reset()
	b.AppendBytes(text)
	return b, nil
}

// NewLogger returns a logger that writes one line per entry to out, in the configured format and levels. Audit
// entries go to audit instead. Both must be safe for concurrent use. toJournal adds a priority to each line.
func NewLogger(c *Config, out, audit io.Writer, toJournal bool) (*zap.Logger, *LogFilter, error) {
	l := &LogFilter{lowest: zap.NewAtomicLevel()}
	if err := l.Set(c.LogLevels); err != nil {
		return nil, nil, err
	}
	enc := zap.NewProductionEncoderConfig()
	enc.EncodeTime = zapcore.TimeEncoderOfLayout(time.RFC3339Nano)
	enc.EncodeDuration = zapcore.StringDurationEncoder
	var encoder zapcore.Encoder
	if c.LogFormat == "json" {
		encoder = zapcore.NewJSONEncoder(enc)
	} else {
		enc.EncodeTime = zapcore.TimeEncoderOfLayout("2006-01-02T15:04:05.000Z07:00")
		enc.EncodeLevel = zapcore.CapitalLevelEncoder
		enc.ConsoleSeparator = "  "
		encoder = zapcore.NewConsoleEncoder(enc)
	}
	if toJournal {
		encoder = journalEncoder{encoder}
	}
	newCore := func(w io.Writer) zapcore.Core { return zapcore.NewCore(encoder, zapcore.AddSync(w), l.lowest) }
	core := componentCore{Core: newCore(out), audit: newCore(audit), levels: l}
	return zap.New(core, zap.ErrorOutput(zapcore.AddSync(out))), l, nil
}
