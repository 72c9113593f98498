package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// formIDField identifies the page that a form came from. The template "form-start" adds it to every form.
	formIDField = "form_id"
	// maxSubmissionBytes limits the results that a session keeps. It is enough for about 200 ordinary ones.
	maxSubmissionBytes      = 64 << 10
	submissionOverheadBytes = 256
	// secretRepeatTime is how long a repeated form shows a generated password. After a double click, the browser
	// discards the first response, so the second must have the password too.
	secretRepeatTime = time.Minute
)

var (
	errFormOutdated = &problem{
		http.StatusConflict,
		"This form is from an earlier session or is too old, so it was not applied now. " +
			"If you have not sent it before, send it again.",
	}
	errActionAborted = unavailable("The action was interrupted, and may have taken effect.")
)

// submissionKey is a hash of a form's URL and fields, including its ID. An edited form is thus a new submission.
type submissionKey [sha256.Size]byte

// submission is the one execution of a form. Its results are valid once done is closed.
type submission struct {
	key  submissionKey
	page uint64 // the number in the form's ID
	done chan struct{}

	outcome  outcome
	err      error
	finished time.Time
}

func (s *submission) sizeBytes() int {
	return submissionOverheadBytes + len(s.outcome.message) + len(s.outcome.next)
}

// submissions deduplicates the forms of one session, in the manner of an idempotency key. The zero value is ready to
// use, and it is safe for concurrent use.
type submissions struct {
	mu        sync.Mutex
	prefix    string // of this session's form IDs, which end in the number of their page
	lastPage  uint64
	evicted   uint64                        // the highest page of an evicted submission
	byKey     map[submissionKey]*submission // in flight or successful
	succeeded []*submission                 // oldest first
	sizeBytes int                           // of succeeded
}

// newID returns the ID for the forms of a page.
func (all *submissions) newID() string {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.prefix == "" {
		all.prefix, all.byKey = rand.Text()+"-", map[submissionKey]*submission{}
	}
	all.lastPage++
	return all.prefix + strconv.FormatUint(all.lastPage, 10)
}

// begin returns the submission with the key. If it is new, the caller must run the action and then call finish.
func (all *submissions) begin(id string, key submissionKey) (s *submission, isNew bool, _ error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.byKey[key]; s != nil {
		return s, false, nil
	}
	// In both cases the form may have been applied, and its result is no longer known.
	number, ownSession := strings.CutPrefix(id, all.prefix)
	if all.prefix == "" || !ownSession {
		return nil, false, errFormOutdated
	}
	page, err := strconv.ParseUint(number, 10, 64)
	if err != nil || page <= all.evicted {
		return nil, false, errFormOutdated
	}
	s = &submission{key: key, page: page, done: make(chan struct{}), err: errActionAborted}
	all.byKey[key] = s
	return s, true, nil
}

// finish publishes the results of s. It forgets a failure, so that the user can send the form again.
func (all *submissions) finish(s *submission) {
	all.mu.Lock()
	defer all.mu.Unlock()
	close(s.done)
	if s.err != nil {
		delete(all.byKey, s.key)
		return
	}
	// Evicting first keeps the newest result whatever its size.
	for len(all.succeeded) > 0 && all.sizeBytes+s.sizeBytes() > maxSubmissionBytes {
		oldest := all.succeeded[0]
		all.succeeded[0], all.succeeded = nil, all.succeeded[1:]
		all.sizeBytes -= oldest.sizeBytes()
		all.evicted = max(all.evicted, oldest.page)
		delete(all.byKey, oldest.key)
	}
	all.succeeded = append(all.succeeded, s)
	all.sizeBytes += s.sizeBytes()
}

// runOnce runs the action of the submitted form. If the same form is in flight or has succeeded, it returns that result
// instead, and repeated is true.
func (r *request) runOnce(a action) (out outcome, repeated bool, err error) {
	id := r.http.PostForm.Get(formIDField)
	if id == "" { // a script sent the request, so there is no page that could repeat it
		out, err = r.runDetached(a)
		return out, false, err
	}
	all, now := &r.session.submissions, r.console.opts.Now
	s, isNew, err := all.begin(id, sha256.Sum256([]byte(r.http.URL.RequestURI()+"\n"+r.http.PostForm.Encode())))
	if err != nil {
		return outcome{}, false, err
	}
	if isNew {
		defer all.finish(s)
		s.outcome, s.err = r.runDetached(a)
		s.finished = now()
		return s.outcome, false, s.err
	}
	select {
	case <-s.done:
	case <-r.ctx.Done():
		return outcome{}, true, r.ctx.Err()
	}
	out = s.outcome
	if now().Sub(s.finished) > secretRepeatTime {
		out.secret, out.keyPair = "", ""
	}
	return out, true, s.err
}

// runDetached runs an action until it ends, times out or loses its session. It ignores the cancellation of the request,
// because the second click of a double click cancels the first request, whose effect would then be unknown.
func (r *request) runDetached(a action) (outcome, error) {
	parent := r.ctx
	defer func() { r.ctx = parent }()
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	defer cancel()
	defer context.AfterFunc(r.session.ctx, cancel)()
	r.ctx = ctx
	defer r.limitTime()()
	return a.run(r)
}
