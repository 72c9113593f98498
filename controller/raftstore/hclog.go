package raftstore

import (
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/felixlog/felix/internal/logsample"
)

// raftLogger adapts zap to hclog.Logger. Raft is verbose, so everything below error level is logged as debug. Its
// errors are mostly about unreachable members and become warnings; Store logs fatal errors itself.
// The embedded null logger supplies the methods that raft does not use.
type raftLogger struct {
	hclog.Logger
	z    *zap.Logger
	name string
}

func newRaftLogger(z *zap.Logger) hclog.Logger {
	// Raft logs every failed heartbeat.
	z = logsample.New(z, 1, 30*time.Second)
	return &raftLogger{Logger: hclog.NewNullLogger(), z: z.WithOptions(zap.AddCallerSkip(2))}
}

func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	// Raft reports this whenever an inbound connection ends other than between two messages, as when either node stops.
	// If that matters, the sender logs its failed call.
	connectionEnded := msg == "failed to decode incoming command" || msg == "failed to flush response"
	steppedDown := slices.Contains(args, any(errSteppedDown)) // every leadership ends with a pending heartbeat
	if level >= hclog.Error && !connectionEnded && !steppedDown {
		l.write(zapcore.WarnLevel, msg, args)
		return
	}
	l.write(zapcore.DebugLevel, msg, args)
}

func (l *raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }
func (l *raftLogger) IsDebug() bool                 { return l.z.Core().Enabled(zapcore.DebugLevel) }
func (l *raftLogger) IsInfo() bool                  { return l.IsDebug() }
func (l *raftLogger) IsWarn() bool                  { return l.IsDebug() }
func (l *raftLogger) IsError() bool                 { return true }
func (l *raftLogger) Name() string                  { return l.name }

func (l *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{Logger: l.Logger, z: l.z.With(fields(args)...), name: l.name}
}

func (l *raftLogger) Named(name string) hclog.Logger {
	return &raftLogger{Logger: l.Logger, z: l.z.Named(name), name: name}
}

func (l *raftLogger) ResetNamed(name string) hclog.Logger { return l.Named(name) }

func (l *raftLogger) write(level zapcore.Level, msg string, args []any) {
	if e := l.z.Check(level, msg); e != nil {
		e.Write(fields(args)...)
	}
}

// fields converts alternating keys and values to zap fields.
func fields(args []any) []zap.Field {
	out := make([]zap.Field, 0, len(args)/2)
	for i := 0; i+1 < len(args); i += 2 {
		key, ok := args[i].(string)
		if !ok {
			key = "value"
		}
		out = append(out, zap.Any(key, args[i+1]))
	}
	return out
}
