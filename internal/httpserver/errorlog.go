package httpserver

import (
	"log" //nolint:depguard // net/http takes only this logger
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// ErrorLog returns a value for http.Server.ErrorLog. It logs the panic of a handler as an error. Other messages get the
// given level, because any client can cause them, for example with a failed TLS handshake.
func ErrorLog(logger *zap.Logger, level zapcore.Level) *log.Logger {
	return log.New(errorWriter{logger, level}, "", 0)
}

type errorWriter struct {
	logger *zap.Logger
	level  zapcore.Level
}

func (w errorWriter) Write(p []byte) (int, error) {
	message, level := strings.TrimSpace(string(p)), w.level
	if strings.HasPrefix(message, "http: panic serving") || strings.HasPrefix(message, "http2: panic serving") {
		level = zap.ErrorLevel
	}
	w.logger.Log(level, message)
	return len(p), nil
}
