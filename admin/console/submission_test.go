package console

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

// formFixture is a signed-in browser with a page whose form "create" counts how often it runs.
type formFixture struct {
	*browser
	page http.Handler
	runs atomic.Int64
}

// newFormFixture returns a fixture whose form fails with the error of run.
func newFormFixture(t *testing.T, run func(*request) error) *formFixture {
	f := &formFixture{browser: newFixture(t).newBrowser()}
	f.signIn()
	f.page = f.console.signedIn(&screen{
		template: "users", load: func(*request) (any, error) { return userList{}, nil },
		actions: map[string]action{"create": {command: createUserCommand, run: func(r *request) (outcome, error) {
			n := f.runs.Add(1)
			return outcome{message: fmt.Sprintf("Run %d.", n), secret: "hunter2", next: fmt.Sprint("/result/", n)}, run(r)
		}}},
	})
	return f
}

func succeed(*request) error { return nil }

func (f *formFixture) serve(req *http.Request) testResponse {
	w := httptest.NewRecorder()
	f.page.ServeHTTP(w, req)
	return testResponse{f.t, w}
}

func (f *formFixture) open() testResponse { return f.serve(f.newRequest(http.MethodGet, "/form")) }

func (f *formFixture) newForm(id, name string) *http.Request {
	return f.newRequest(http.MethodPost, "/form", "action", "create", formIDField, id, "name", name)
}

func (f *formFixture) submit(id, name string) testResponse { return f.serve(f.newForm(id, name)) }

func (f *formFixture) wantRuns(want int64) {
	f.t.Helper()
	if got := f.runs.Load(); got != want {
		f.t.Errorf("the action ran %d times, want %d", got, want)
	}
}

func (r testResponse) formID() string {
	return regexp.MustCompile(`name="form_id" value="(.*?)"`).FindStringSubmatch(r.Body.String())[1]
}

func TestEveryFormOfASessionHasAnID(t *testing.T) {
	postForm := regexp.MustCompile(`(?s)<form[^>]*method="post".*?</form>`)
	testutil.Must(t, fs.WalkDir(assets, "templates", func(name string, _ fs.DirEntry, err error) error {
		text, _ := assets.ReadFile(name) // fails only for a directory
		for _, form := range postForm.FindAllString(string(text), -1) {
			if !strings.Contains(form, `{{template "form-start"`) && !strings.Contains(form, `action="{{link "sign`) {
				t.Errorf("%s has a form without form-start, which could act twice: %s", name, form)
			}
		}
		return err
	}))
}

func TestRepeatedFormEndsOnTheFirstResult(t *testing.T) {
	f := newFormFixture(t, succeed)
	id := f.open().formID()
	f.submit(id, "a").wantRedirect("/result/1")
	if strings.Contains(f.open().Body.String(), "more than once") {
		t.Error("the first submission is reported as a repeat")
	}
	f.submit(id, "a").wantRedirect("/result/1")
	f.open().want(http.StatusOK, "Run 1.", "applied only the first time", "hunter2")

	f.submit(id, "edited").wantRedirect("/result/2")
	f.submit(f.open().formID(), "a").wantRedirect("/result/3")
}

func TestLateRepeatOmitsThePassword(t *testing.T) {
	f := newFormFixture(t, succeed)
	id := f.open().formID()
	f.submit(id, "a")
	f.ahead.Store(int64(secretRepeatTime + time.Second))
	f.submit(id, "a").wantRedirect("/result/1")
	if page := f.open().Body.String(); strings.Contains(page, "hunter2") {
		t.Errorf("the password is shown again: %s", page)
	}
}

func TestDoubleClickWaitsForTheCancelledFirstRequest(t *testing.T) {
	for _, failure := range []error{nil, unavailable("No leader.")} {
		synctest.Test(t, func(t *testing.T) {
			proceed := make(chan struct{})
			f := newFormFixture(t, func(r *request) error {
				select {
				case <-proceed:
					return failure
				case <-r.ctx.Done():
					return r.ctx.Err()
				}
			})
			id := f.open().formID()
			var wg sync.WaitGroup
			first, cancel := context.WithCancel(t.Context())
			wg.Go(func() { f.serve(f.newForm(id, "a").WithContext(first)) })
			synctest.Wait()
			cancel()
			synctest.Wait()
			for range 3 {
				wg.Go(func() {
					if got := f.submit(id, "a"); failure == nil {
						got.wantRedirect("/result/1")
					} else {
						got.want(http.StatusUnprocessableEntity, "No leader.")
					}
				})
			}
			synctest.Wait()
			close(proceed)
			wg.Wait()
			f.wantRuns(1)
		})
	}
}

func TestEndOfTheSessionStopsAnAction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFormFixture(t, func(r *request) error {
			r.session.end()
			<-r.ctx.Done()
			return r.ctx.Err()
		})
		start := time.Now()
		f.submit(f.open().formID(), "a").wantRedirect("/console/signin?ended=action&next=%2Fconsole%2Fform")
		if elapsed := time.Since(start); elapsed != 0 {
			t.Errorf("the action went on for %v", elapsed)
		}
	})
}

func TestFailedFormCanBeSentAgain(t *testing.T) {
	failure := unavailable("No leader.")
	f := newFormFixture(t, func(*request) error { return failure })
	id := f.open().formID()
	failed := f.submit(id, "a")
	failed.want(http.StatusUnprocessableEntity, "No leader.")
	failure = nil
	f.submit(failed.formID(), "a").wantRedirect("/result/2")
	f.submit(id, "a").wantRedirect("/result/2") // Back to the failure, which the browser sends again
}

func TestFormOfAnEarlierSessionNeedsASecondAttempt(t *testing.T) {
	f := newFormFixture(t, succeed)
	id := f.open().formID()
	f.submit(id, "a")
	f.signIn()
	f.submit("1", "a").want(http.StatusUnprocessableEntity, "earlier session")
	f.submit("1", "a").want(http.StatusUnprocessableEntity, "earlier session") // now the session has issued an ID
	rejected := f.submit(id, "a")
	rejected.want(http.StatusUnprocessableEntity, "earlier session", `name="name" value="a"`)
	f.wantRuns(1)
	f.submit(rejected.formID(), "a").wantRedirect("/result/2")
}

func TestEvictedFormIsNotAppliedAgain(t *testing.T) {
	const forms = maxSubmissionBytes / submissionOverheadBytes
	f := newFormFixture(t, succeed)
	oldest, newer := f.open().formID(), f.open().formID()
	f.submit(oldest, "a")
	all := &f.session().submissions
	for i := range forms {
		f.submit(all.newID(), fmt.Sprint(i))
	}
	if len(all.byKey) >= forms {
		t.Errorf("the session keeps %d submissions", len(all.byKey))
	}
	f.submit(oldest, "a").want(http.StatusUnprocessableEntity, "too old")
	rejected := f.submit(newer, "a")
	f.wantRuns(forms + 1)
	f.submit(rejected.formID(), "a").wantRedirect(fmt.Sprint("/result/", forms+2))
}
