package console

import (
	"context"
	_ "embed"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/felixlog/felix/compat/harness"
)

// timeout limits every wait. It allows for a failover on a busy machine.
const timeout = time.Minute

var screenshots = flag.String("screenshots", "", "save screenshots in this `directory`")

// pageScript defines the functions that page.call invokes.
//
//go:embed testdata/page.js
var pageScript string

// startBrowser starts Chromium. It stops when the returned function is called.
func startBrowser() (context.Context, func(), error) {
	path, err := exec.LookPath("chromium")
	if err != nil {
		return nil, nil, fmt.Errorf("%w (run compat/install.sh)", err)
	}
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(path), chromedp.StartTimeout(timeout), chromedp.DisableGPU,
		chromedp.WindowSize(windowWidth, windowHeight),
		chromedp.IgnoreCertErrors, // the secured cluster has its own CA
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		// Chromium otherwise drops key presses that arrive before a page's first frame.
		chromedp.Flag("allow-pre-commit-input", true),
		// A node may choose this port, which Chromium blocks by default.
		chromedp.Flag("explicitly-allowed-ports", "10080"),
		// The identity provider's pages import a web font, which must not delay their loading.
		chromedp.Flag("host-resolver-rules", "MAP fonts.googleapis.com ~NOTFOUND"),
		// These features start extra processes for every window or navigation.
		chromedp.Flag("disable-site-isolation-trials", true),
		chromedp.Flag("disable-features", "Translate,BackForwardCache,RenderDocument,SpareRendererForSitePerProcess,"+
			"InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIReloadButton"))...)
	ctx, cancel := chromedp.NewContext(ctx)
	return ctx, func() { cancel(); stop() }, chromedp.Do(ctx)
}

// page is a browser tab with its own cookies. Its methods wait for the elements that they need, and fail the test if
// those do not appear. While a dialog is open, they find only the controls inside it.
type page struct {
	*testing.T
	ctx  context.Context //nolint:containedctx // chromedp identifies a tab by its context
	base string          // the URL of the console, without a trailing slash

	mu       sync.Mutex
	problems []string
}

// The size of the browser's window, in pixels.
const windowWidth, windowHeight = 1280, 800

// idleTabs holds the tabs of finished tests, because opening a tab with its own cookies costs as much as a short test.
// The tests do not run in parallel.
var idleTabs []context.Context

func takeTab(t *testing.T) (tab context.Context) {
	t.Helper()
	if n := len(idleTabs); n > 0 {
		tab, idleTabs = idleTabs[n-1], idleTabs[:n-1]
		return tab
	}
	tab, _ = chromedp.NewContext(browser, chromedp.WithNewBrowserContext()) // it closes with the browser
	check(t, chromedp.Do(tab))
	return tab
}

func newPage(t *testing.T, base string) *page {
	t.Helper()
	tab := takeTab(t)
	ctx, cancel := context.WithCancel(tab)
	p := &page{T: t, ctx: ctx, base: base}
	t.Cleanup(func() {
		defer cancel()
		if t.Failed() {
			p.screenshot("failed-" + strings.ReplaceAll(t.Name(), "/", "-"))
		}
		p.clear()
		for _, problem := range p.takeProblems() {
			t.Error(problem)
		}
		idleTabs = append(idleTabs, tab)
	})
	check(t, chromedp.Listen(ctx, p.observe))
	return p
}

// clear removes the tab's page, storage and cookies.
func (p *page) clear() {
	p.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](`if (origin !== "null") localStorage.clear(), sessionStorage.clear()`),
		chromedp.Navigate("about:blank"))
	_, err := chromedp.Call(p.ctx, network.ClearBrowserCookies, struct{}{})
	check(p.T, err)
}

// observe records script errors and policy violations. Tests provoke HTTP errors on purpose, so it ignores those.
func (p *page) observe(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		p.problems = append(p.problems, "script error: "+(&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error())
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError && e.Entry.Source != log.EntrySourceNetwork {
			p.problems = append(p.problems, fmt.Sprintf("%s error: %s", e.Entry.Source, e.Entry.Text))
		}
	}
}

func (p *page) takeProblems() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	problems := p.problems
	p.problems = nil
	return problems
}

func (p *page) do(actions ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	check(p.T, chromedp.Do(ctx, actions...))
}

// poll evaluates a JavaScript expression until its result is not null, undefined or false, and returns it as a string.
// It retries after an error, because a navigation interrupts an evaluation.
func (p *page) poll(desc, expression string) string {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	expression = `(async () => {` + pageScript + `
		const result = document.readyState === "complete" && !document.leaving && await (` + expression + `);
		return (result ?? false) === false ? null : String(result);
	})()`
	for {
		result, err := chromedp.Run(ctx, chromedp.Evaluate[*string](expression, chromedp.EvalAwaitPromise))
		if result != nil {
			return *result
		}
		if harness.Sleep(ctx, 25*time.Millisecond) != nil {
			ctx, cancel := context.WithTimeout(p.ctx, timeout)
			defer cancel()
			text, _ := chromedp.Run(ctx, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`))
			p.Fatalf("timed out: %s (%v)\n%.4000s", desc, err, text)
		}
	}
}

// eval waits until a JavaScript expression has a value other than false, and returns it as a string.
func (p *page) eval(expression string) string {
	p.Helper()
	return p.poll(expression, expression)
}

// call is like eval for a function of pageScript.
func (p *page) call(function string, args ...any) string {
	p.Helper()
	encoded, err := json.Marshal(args)
	check(p.T, err)
	return p.poll(fmt.Sprintf("%s %q", function, args), fmt.Sprintf("%s(...%s)", function, encoded))
}

// open loads a path of the console, such as "/streams", or an absolute URL.
func (p *page) open(url string) {
	p.Helper()
	if strings.HasPrefix(url, "/") {
		url = p.base + url
	}
	p.do(chromedp.Navigate(url))
}

// click clicks the link or button with the given label. If that loads a page, it waits for the page.
func (p *page) click(label string) { p.Helper(); p.clickInRow("", label) }

// clickInRow is like click, in the table row that contains text.
func (p *page) clickInRow(text, label string) {
	p.Helper()
	p.call("click", text, label)
	p.eval("true")
}

// fill sets form fields, given as pairs of name and value. The value of a checkbox is "on" or "".
func (p *page) fill(pairs ...string) {
	p.Helper()
	for i := 0; i < len(pairs); i += 2 {
		p.call("fill", pairs[i], pairs[i+1])
	}
}

// confirm opens the dialog of a destructive action, types name and submits it.
func (p *page) confirm(button, name string) {
	p.Helper()
	p.click(button)
	p.fill("confirm", name)
	p.submit()
}

// submit submits the form in the open dialog, and waits for the next page.
func (p *page) submit() {
	p.Helper()
	p.call("submit", "dialog[open]")
	p.eval("true")
}

// see waits until the page shows all the texts. Every run of white space counts as one space.
func (p *page) see(texts ...string) { p.Helper(); p.seeIn("body", texts...) }

// seeIn waits until one element that matches a CSS selector shows all the texts.
func (p *page) seeIn(selector string, texts ...string) { p.Helper(); p.call("shows", selector, texts) }

// seeRow waits until one table row shows all the texts.
func (p *page) seeRow(texts ...string) { p.Helper(); p.seeIn("tr", texts...) }

// seeNo waits until no element that matches a CSS selector shows text.
func (p *page) seeNo(selector, text string) { p.Helper(); p.call("!shows", selector, []string{text}) }

// expectValue fails the test unless a form field has the given value.
func (p *page) expectValue(name, want string) {
	p.Helper()
	if got := p.call("valueOf", name); got != want {
		p.Errorf("field %s: got %q, want %q", name, got, want)
	}
}

// command returns the felixctl command that the page shows for the latest action.
func (p *page) command() string {
	p.Helper()
	return p.eval(`document.querySelector("#flash .command:not(.secret) code")?.textContent`)
}

// secret returns the password that the latest action generated.
func (p *page) secret() string {
	p.Helper()
	return p.eval(`document.querySelector("#flash .secret code")?.textContent`)
}

// fetch sends a request from the page, bypassing its forms. With pairs of name and value, the request is a POST.
// It returns the status code, a space and the body.
func (p *page) fetch(path string, pairs ...string) string {
	p.Helper()
	return p.call("request", p.base+path, pairs)
}

// withoutReload fails the test if the browser loads a page during f.
func (p *page) withoutReload(f func()) {
	p.Helper()
	before := p.eval("performance.timeOrigin")
	if f(); p.eval("performance.timeOrigin") != before {
		p.Error("the page was reloaded")
	}
}

// screenshot saves the page in both themes, if the -screenshots flag is set.
func (p *page) screenshot(name string) {
	p.Helper()
	if *screenshots == "" {
		return
	}
	check(p.T, os.MkdirAll(*screenshots, 0o750))
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	for _, theme := range []string{"dark", "light"} {
		_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}},
		})
		check(p.T, err)
		p.call("settled", theme)
		image, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
		check(p.T, err)
		check(p.T, os.WriteFile(filepath.Join(*screenshots, name+"-"+theme+".png"), image, 0o600))
	}
}

// screenshots is like screenshot, also at the width of a phone. It fails the test if the page then scrolls sideways.
func (p *page) screenshots(name string) {
	p.Helper()
	p.screenshot(name)
	p.do(chromedp.EmulateViewport(390, 800))
	defer p.do(chromedp.EmulateViewport(windowWidth, windowHeight))
	p.screenshot(name + "-phone")
	p.poll("the page fits a phone", `innerWidth === 390 && document.documentElement.scrollWidth <= 390`)
}

func TestBrowserReportsScriptErrorsAndPolicyViolations(t *testing.T) {
	p := newPage(t, shared.url(0))
	p.open("/signin")
	for script, want := range map[string]string{
		`setTimeout(() => { throw new Error("broken") })`:                                         "script error",
		`document.head.append(Object.assign(document.createElement("script"), {text: "1"})) ?? 1`: "security error",
	} {
		p.eval(script)
		eventually(t, want, func() bool { return strings.Contains(strings.Join(p.takeProblems(), "\n"), want) })
	}
}
