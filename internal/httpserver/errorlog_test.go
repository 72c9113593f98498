package httpserver

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/testutil"
)

func TestPanicOfAHandlerIsLoggedAsAnError(t *testing.T) {
	core, logs := observer.New(zap.ErrorLevel)
	server := httptest.NewUnstartedServer(nil)
	server.Config = New(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") }), nil, 0, zap.New(core))
	server.Start()
	defer server.Close()
	server.Config.ErrorLog.Print("http: TLS handshake error")
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	if response, err := server.Client().Do(request); err == nil {
		t.Fatal(response.Status, response.Body.Close())
	}
	if entries := logs.All(); len(entries) != 1 || !strings.Contains(entries[0].Message, "a bug") {
		t.Errorf("got %v", entries)
	}
}

func TestConnectionThatClosesWithoutARequestIsNotLogged(t *testing.T) {
	core, logs := observer.New(zap.DebugLevel)
	server := httptest.NewUnstartedServer(nil)
	server.Config = New(http.NotFoundHandler(), nil, 0, zap.New(core))
	server.StartTLS()
	defer server.Close()
	for i, c := range []struct {
		linger int // 0 resets the connection
		send   string
		want   zapcore.Level
	}{{-1, "", zap.DebugLevel}, {0, "", zap.DebugLevel}, {-1, "not TLS", zap.InfoLevel}} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
		testutil.Must(t, err)
		_, err = conn.Write([]byte(c.send))
		testutil.Must(t, errors.Join(err, conn.(*net.TCPConn).SetLinger(c.linger), conn.Close()))
		testutil.Within(t, time.Minute, func() error {
			if logs.Len() <= i {
				return errors.New("nothing was logged")
			}
			return nil
		})
		if got := logs.All()[i]; got.Level != c.want {
			t.Errorf("%q has the level %s, want %s", got.Message, got.Level, c.want)
		}
	}
}
