package console

import "testing"

func TestSchedulesShowTheirTicks(t *testing.T) {
	shared.run(t, `felixctl topic create renewals
		felixctl schedule set renewals nightly close-day --cron '30 2 * * *' --time-zone Europe/Berlin
		felixctl schedule set renewals renew-c17 '{"customer":"c17"}' --at 2999-01-05T09:00:00Z
		felixctl schedule set renewals '<img src=x onerror=alert(1)>' '<script>alert(1)</script>' --every 10m`)
	p := shared.admin(t)
	p.open("/streams/default/renewals")
	p.eval(`activate(document.querySelector(".tabs a[href$='/schedules']"))`) // the sidebar has the same label
	p.seeRow("nightly", "30 2 * * *", "Europe/Berlin")
	p.seeRow("renew-c17", "once", "2999-01-05 09:00:00 UTC")
	p.seeRow("<img src=x onerror=alert(1)>", "every 10m")
	p.seeRow("<script>alert(1)</script>")

	p.click("close-day")
	const isWide = `String(document.querySelector("details[open]").clientWidth > innerWidth / 2)`
	if p.eval(isWide) != "true" {
		t.Error("the opened value is squeezed into a column")
	}

	p.withoutReload(func() {
		shared.run(t, `felixctl schedule set renewals welcome hello --at "$(date -u +%FT%TZ)"`)
		p.seeRow("welcome", "done")
	})
	p.screenshot("schedules")
	p.eval(`document.querySelector("#schedules td a").click() ?? true`)
	p.see("felix-tick", "hello")
}

func TestScheduleIsPausedRunAndResumedInTheListOfAllTopics(t *testing.T) {
	shared.run(t, `felixctl topic create reports; felixctl schedule set reports yearly report --cron @yearly`)
	p := shared.admin(t)
	p.click("Schedules")
	p.clickInRow("yearly", "Pause")
	p.seeRow("yearly", "reports", "paused")
	p.clickInRow("yearly", "Run now")
	p.see("Wrote a tick of yearly at 0:0")
	p.clickInRow("yearly", "Resume")
	p.seeRow("yearly", "-01-01 00:00:00 UTC")
}
