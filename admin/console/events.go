package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
)

const (
	eventStreamType = "text/event-stream"
	maxEventStreams = 64 // per node
	// heartbeatInterval is how often an event stream checks that the browser and the session still exist.
	heartbeatInterval = time.Second
	// heartbeat is an event and not a comment, so that the page can notice when it stops arriving.
	heartbeat = "event: heartbeat\ndata: 1\n\n"
)

// eventStream sends HTML fragments as server-sent events. It is safe for concurrent use.
type eventStream struct {
	request *request
	cancel  context.CancelFunc
	release func()
	wg      sync.WaitGroup

	mu sync.Mutex // serializes writes
}

// event is the message that records.js receives.
type event struct {
	Mode   string `json:"mode"` // replace, prepend, append, done or error
	Target string `json:"target,omitempty"`
	HTML   string `json:"html,omitempty"`
	Error  string `json:"error,omitempty"`
	// Position is where the stream can continue after this event, if it can.
	Position string `json:"position,omitempty"`
}

// events starts an event stream. If the handler then returns an error, the page shows it.
func (r *request) events() (*eventStream, error) {
	c := r.console
	account := c.streams.For(r.owner())
	if !account.TryAcquire(1) {
		r.reject("a console user exceeds its share of live views")
		return nil, unavailable("You or your tenant have too many live views on this node. Try again when one has ended.")
	}
	c.metrics.streams.Inc()
	ctx, cancel := context.WithCancel(r.ctx)
	s := &eventStream{request: r, cancel: cancel, release: func() { account.Release(1) }}
	r.ctx, r.stream = ctx, s
	r.writer.Header().Set("Content-Type", eventStreamType)
	r.writer.Header().Set("X-Accel-Buffering", "no") // for nginx
	s.wg.Go(func() {
		defer cancel()
		for s.write(heartbeat) == nil && await.Sleep(ctx, heartbeatInterval) == nil {
			if _, err := r.session.current(); err != nil {
				return
			}
		}
	})
	return s, nil
}

// send renders a template of the screen into the element with the ID target. mode is replace, prepend or append.
func (s *eventStream) send(mode, target, template string, data any) error {
	return s.render(event{Mode: mode, Target: target}, template, data)
}

// render sends e with the output of a template of the screen.
func (s *eventStream) render(e event, template string, data any) (err error) {
	if e.HTML, err = execute(s.request.screen.template, template, data); err != nil {
		return err
	}
	return s.emit(e)
}

// done tells the browser that the stream is complete.
func (s *eventStream) done() error { return s.emit(event{Mode: "done"}) }

func (s *eventStream) emit(e event) error {
	text, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return s.write(fmt.Sprintf("data: %s\n\n", text))
}

func (s *eventStream) write(text string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := http.NewResponseController(s.request.writer)
	if err := w.SetWriteDeadline(time.Now().Add(requestTimeout)); err != nil {
		return err
	}
	if _, err := s.request.writer.Write([]byte(text)); err != nil {
		return err
	}
	return w.Flush()
}

// close ends the stream, and reports err to the page.
func (s *eventStream) close(err error) {
	s.cancel()
	s.wg.Wait()
	if _, ended := s.request.session.current(); ended != nil {
		err = ended
	}
	if err != nil {
		_ = s.emit(event{Mode: "error", Error: messageOf(err)}) // the browser may have gone
	}
	s.release()
	s.request.console.metrics.streams.Dec()
}
