package logsample

import (
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// New returns a logger that writes the first n entries with the same message in each interval, and every 1000th after
// them.
func New(l *zap.Logger, n int, interval time.Duration) *zap.Logger {
	return l.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, interval, n, 1000)
	}))
}
