package httpserver

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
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
