package httpserver

import (
	"log" //nolint:depguard // net/http takes only this logger
	"regexp"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// ErrorLog returns a value for http.Server.ErrorLog. It logs the panic of a handler as an error. Other messages get the
// given level, because any client can cause them, for example with a failed TLS handshake. A client that leaves or
// stays silent during the handshake gets the debug level, because the health checks of load balancers do that.
func ErrorLog(logger *zap.Logger, level zapcore.Level) *log.Logger {
	return log.New(errorWriter{logger, level}, "", 0)
}

// abandonedHandshake matches a message of net/http, which does not pass on the error itself.
var abandonedHandshake = regexp.MustCompile(`^http: TLS handshake error from .*: ` +
	`(EOF|connection reset by peer|broken pipe|i/o timeout|use of closed network connection)$`)

type errorWriter struct {
	logger *zap.Logger
	level  zapcore.Level
}

func (w errorWriter) Write(p []byte) (int, error) {
	message, level := strings.TrimSpace(string(p)), w.level
	if strings.HasPrefix(message, "http: panic serving") || strings.HasPrefix(message, "http2: panic serving") {
		level = zap.ErrorLevel
	} else if abandonedHandshake.MatchString(message) {
		level = zap.DebugLevel
	}
	w.logger.Log(level, message)
	return len(p), nil
}
