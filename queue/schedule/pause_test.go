package schedule_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

var bob = schedule.Author{Principal: "User:bob", User: "bob", Access: "bob"}

// setTwoAuthors sets a schedule "ann" and a schedule "bob", which tick every minute.
func (h *harness) setTwoAuthors() {
	h.put("ann", every(time.Minute))
	h.ok(h.tryPut("bob", every(time.Minute), "", bob))
}

func (h *harness) promote() {
	h.stop()
	h.setMirror(metadata.MirroredTopic{State: metadata.MirrorStopped})
	h.start()
}

func (h *harness) wantPaused(want ...string) {
	h.t.Helper()
	var paused []string
	for _, info := range h.list() {
		if strings.HasPrefix(info.Problem, "paused") {
			paused = append(paused, info.Definition.Name)
		}
	}
	h.equal("paused", paused, want)
}

func (h *harness) wantWarnings(texts ...string) {
	h.t.Helper()
	if got := h.s.Warnings(); !slices.EqualFunc(got, texts, strings.Contains) {
		h.t.Fatalf("got the warnings %q, want %q", got, texts)
	}
}

func TestCopyStaysPausedAfterAPromotionUntilItIsSetAgain(t *testing.T) {
	run(t, func(h *harness) {
		h.setTwoAuthors()
		h.deny("bob", true)
		h.wantWarnings("bob may not write")
		pages, _ := h.readPages(schedule.Checkpoint{})
		h.becomeStandby()
		h.deny("bob", false) // a user of that name here is someone else
		h.expectAfter(pages, "ann", "bob")
		h.wantPaused("bob")
		h.wantWarnings()

		h.promote()
		h.advance(time.Minute)
		h.restartAfter(time.Minute)
		h.wantTicks("ann@1m0s ann@2m0s")
		h.wantWarnings("1 schedule on billing of tenant acme cannot write; see felixctl schedule ls: paused",
			`1 schedule on billing of tenant acme will tick without an author whose access can be revoked; `+
				`see felixctl schedule ls: set each again, such as "ann"`)

		h.setTwoAuthors()
		h.advance(time.Second)
		h.equal("bob's latest tick", h.since(h.get("bob").LastMs), time.Minute)
		h.wantWarnings()
	})
}

func TestCopyFollowsEachChangeOfAnAuthorsPermission(t *testing.T) {
	run(t, func(h *harness) {
		h.setTwoAuthors()
		running, checkpoint := h.readPages(schedule.Checkpoint{})
		h.deny("bob", true)
		paused, checkpoint := h.readPages(checkpoint)
		_, unchanged := h.readPages(checkpoint)
		h.equal("checkpoint without a change", unchanged, checkpoint)
		h.deny("bob", false)
		h.deny("ann", true)
		swapped, checkpoint := h.readPages(checkpoint)
		h.deny("ann", false)
		resumed, _ := h.readPages(checkpoint)
		h.equal("pages after one change", len(paused), 1)

		h.becomeStandby()
		for _, step := range []struct {
			pages  [][]byte
			paused []string
		}{{running, nil}, {paused, []string{"bob"}}, {swapped, []string{"ann"}}, {resumed, nil}} {
			h.expectAfter(step.pages, "ann", "bob")
			h.wantPaused(step.paused...)
		}
	})
}

func TestCopyOfACopyIsPausedToo(t *testing.T) {
	run(t, func(h *harness) {
		h.setTwoAuthors()
		h.deny("bob", true)
		for range 2 {
			pages, _ := h.readPages(schedule.Checkpoint{})
			h.becomeStandby()
			h.expectAfter(pages, "ann", "bob")
		}
		h.wantPaused("bob")
	})
}

func TestCopyGetsPausesOnlyOnceItCanStoreThem(t *testing.T) {
	run(t, func(h *harness) {
		h.setTwoAuthors()
		h.deny("bob", true)
		without, checkpoint := h.readPagesWith(schedule.Checkpoint{}, false)
		with, _ := h.readPagesWith(checkpoint, true)

		h.becomeStandby()
		h.setMetadataVersion(metadata.MetadataV3)
		h.expectAfter(without, "ann", "bob")
		_, err := h.applyPage(with[1])
		h.equal("rejected for its version", metadata.IsNotFinalized(err), true)
		h.wantPaused()

		h.setMetadataVersion(metadata.MetadataV4)
		h.expectAfter(with, "ann", "bob")
		h.wantPaused("bob")
	})
}

func TestWarningAboutAMissingAuthorAsksToFinalizeFirst(t *testing.T) {
	run(t, func(h *harness) {
		h.setMetadataVersion(metadata.MetadataV3)
		h.ok(h.tryPut("old", every(time.Minute), "", schedule.Author{Principal: "anonymous"}))
		h.wantWarnings("ls: run " + metadata.MetadataV4.FinalizeCommand() + ", and then set each again")
		h.setMetadataVersion(metadata.MetadataV4)
		h.wantWarnings("ls: set each again")
	})
}

func (h *harness) setMetadataVersion(v metadata.MetadataVersion) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := metadata.NewBuilder(h.image)
	b.SetMetadataVersion(v)
	h.image = b.Build(h.image.Version() + 1)
}
