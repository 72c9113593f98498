package console

import (
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

// doubleClick sends the form of the last button in an element twice, and waits for the next page. A script sends the first
// request, because two real clicks reach the node only if the browser is quick enough.
func (p *page) doubleClick(selector string) {
	p.Helper()
	p.eval(`(async (button) => {
		await fetch(location.href, { method: "POST", body: new URLSearchParams(new FormData(button.form)), redirect: "manual" });
		return activate(button);
	})(visible(document, "` + selector + ` button").findLast((e) => e.type === "submit"))`)
	p.eval("true")
}

// back goes to the previous page and waits for it.
func (p *page) back() {
	p.Helper()
	p.eval(`(document.leaving = true, history.back(), true)`)
	p.eval("true")
}

func TestFormThatIsSentTwiceActsOnce(t *testing.T) {
	shared.run(t, "felixctl topic create clicks --partitions 1; felixctl cache create tallies")
	p := shared.admin(t)
	p.open("/streams/default/clicks/publish")
	p.fill("value", "first")
	p.doubleClick("main form")
	p.see("at offset 0", "applied only the first time")

	p.back()
	p.fill("value", "first")
	p.click("Publish record")
	p.see("at offset 0", "applied only the first time")
	p.back()
	p.fill("value", "edited")
	p.click("Publish record")
	p.see("at offset 1")
	p.click("Publish")
	p.fill("value", "first")
	p.click("Publish record")
	p.see("at offset 2")

	p.open("/caches/default/tallies/entry?key=visits")
	for _, want := range []string{"1", "2"} {
		p.click("Add to counter")
		p.doubleClick("dialog[open]")
		p.see("The counter is now " + want + ".")
		p.seeIn("#counter", want)
	}
}

func TestEditWithdrawsTheConfirmationOfACheckedSchema(t *testing.T) {
	p := shared.admin(t)
	p.open("/schemas")
	p.click("New subject")
	p.fill("name", "corrected-value", "schema", `"int"`)
	p.click("Check")
	p.seeIn("button", "Register")
	p.fill("schema", `"long"`)
	p.see("The inputs have changed. Choose Check again.")
	p.seeNo("button", "Register")
	p.screenshot("schema-edited")
	p.click("Check")
	p.click("Register")
	p.see("Registered")
	shared.expect(t, "felixctl schema show corrected-value", "long")
}

func TestEditWithdrawsProceedAnyway(t *testing.T) {
	p := shared.admin(t)
	p.open("/streams")
	p.click("Create topic")
	p.fill("name", "too-wide", "shards", "2000")
	p.submit()
	p.see("Do you want 2,000 partitions?")
	p.fill("force", "on")
	p.screenshot("many-partitions")
	p.fill("shards", "20000")
	p.seeNo("label", "Proceed anyway")
	p.submit()
	p.see("Do you want 20,000 partitions?")
}

func TestEnterInTheKeyMovesToTheValue(t *testing.T) {
	shared.run(t, "felixctl topic create typed --partitions 1; felixctl cache create typed-keys")
	p := shared.admin(t)
	typeKeyAndValue := func() {
		p.eval(`(field("key").focus(), true)`)
		for _, key := range []input.DispatchKeyEventParams{
			{Key: "k", Text: "k"}, {Key: "Enter", Text: "\r", WindowsVirtualKeyCode: 13}, {Key: "v", Text: "v"},
		} {
			key.Type = input.DispatchKeyEventTypeKeyDown // as for a keyboard, the text depends on this event
			_, err := chromedp.Call(p.ctx, input.DispatchKeyEvent, key)
			check(t, err)
		}
		p.eval(`valueOf("key") === "k" && valueOf("value") === "v"`)
	}
	p.open("/streams/default/typed/publish")
	typeKeyAndValue()
	p.click("Publish record")
	p.see("at offset 0")

	p.open("/caches/default/typed-keys")
	p.click("Add key")
	typeKeyAndValue()
}
