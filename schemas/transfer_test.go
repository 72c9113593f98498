package schemas

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// interruptible is a response whose read deadline ends the request's body.
type interruptible struct {
	http.ResponseWriter
	body *io.PipeWriter
}

func (w interruptible) SetReadDeadline(time.Time) error {
	return w.body.CloseWithError(os.ErrDeadlineExceeded)
}

func TestStalledUploadLosesTheMemoryThatOthersNeed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		h := f.Handler(func(*http.Request, netip.Addr) (*auth.Identity, metadata.ClientCredential, error) {
			return f.client, metadata.ClientCredential{}, nil
		})
		body, upload := io.Pipe()
		w, done := httptest.NewRecorder(), make(chan struct{})
		go func() {
			defer close(done)
			h.ServeHTTP(interruptible{w, upload},
				httptest.NewRequestWithContext(f.t.Context(), http.MethodPost, "/subjects/a/versions", body))
		}()
		_, err := io.WriteString(upload, strings.Repeat(" ", 1<<20))
		testutil.Must(f.t, err)

		synctest.Wait()
		other := budget.Reservation{Owner: f.client.Owner()}
		testutil.Must(f.t, f.bodies.Acquire(f.t.Context(), &other, f.opts.RequestMemory.Limit()))
		f.bodies.Release(&other)
		if <-done; w.Code != errBusy.response().Status {
			f.t.Errorf("the upload got %d %s", w.Code, w.Body)
		}
	})
}
