package console

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

func TestRetentionNeedsAUnitAndShowsWhatItDeletes(t *testing.T) {
	shared.run(t, "felixctl topic create aged --partitions 2 -c retention.ms=-1")
	produce(t, shared.kafka(t), "aged", 2, 5)
	p := shared.admin(t)
	p.open("/streams/default/aged/settings")
	p.clickInRow("retention.ms", "Edit")
	p.fill("value", "30")
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "30 needs a unit")
	p.fill("value", "1s")
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "up to 10 records of aged")
	p.screenshots("retention-warning")
	shared.expect(t, "felixctl topic config aged", "unlimited")
	p.fill("force", "on")
	p.submit()
	p.see("Set retention.ms to 1 s")

	p.clickInRow("confluent.value.schema.validation", "Edit")
	p.eval(`field("value").localName === "select"`)
	p.fill("value", "true")
	p.submit()
	p.see("Set confluent.value.schema.validation to true")
	p.screenshots("settings")

	p.open("/streams")
	p.click("Create topic")
	p.fill("name", "a/b")
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "would be named a.b")
}

func TestActionsOnDeadLettersConcernOnlyThoseThatWereShown(t *testing.T) {
	shared.run(t, `felixctl topic create crates --partitions 1; seq 60 | felixctl produce crates
		felixctl queue poll crates packers --count 60 --visibility 10m >/dev/null
		felixctl queue reject crates packers 0:50 0:51`)
	const path = "/queues/default/crates/packers/dead-letters"
	p := shared.admin(t)
	p.open(path)
	p.click("Discard all")
	p.seeIn("dialog[open]", "discard 2 dead letters")
	p.screenshots("discard-all")
	shared.run(t, "felixctl queue reject crates packers $(seq -f 0:%g 0 29)")
	p.fill("confirm", "packers")
	p.submit()
	p.see("Discarded 2 jobs", "30 dead letters")

	p.clickInRow("0:1 ", "Discard")
	p.click("Cancel")
	p.eval(`!location.search.includes("dialog")`)
	p.eval(`activate(document.querySelector("a[rel=next]"))`)
	p.seeRow("0:29")
	p.eval(`!document.querySelector("dialog[open]")`)

	p.open(path)
	p.eval(`[...document.querySelectorAll("td [type=checkbox]")].slice(0, 3).every((c) => c.checked = true)`)
	shared.run(t, "felixctl queue discard crates packers 0:0")
	p.click("Redrive selected")
	p.see("Returned 2 jobs", "Job 0:0 failed", "27 dead letters")

	p.click("Redrive all")
	shared.run(t, "felixctl queue reject crates packers 0:40")
	p.submit()
	p.see("Returned 27 jobs", "1 dead letter")

	p.open("/queues/default/crates/packers")
	p.click("Cancel a job")
	p.fill("job", "0:40")
	p.submit()
	p.seeIn("[role=alert]", "is a dead letter")
}

func TestTrimOfAReplacedTopicStartsUnconfirmed(t *testing.T) {
	const create = "felixctl topic create clipped --partitions 3; seq 5 | felixctl produce clipped --partition 0; " +
		"seq 3 | felixctl produce clipped --partition 1"
	shared.run(t, create)
	p := shared.admin(t)
	p.open("/streams/default/clipped/trim?before=end")
	p.click("Delete records")
	p.seeIn("dialog[open]", "8 records", "--before 3 --partition 1", "--before 5 --partition 0")
	p.fill("confirm", "clipped")
	shared.run(t, "felixctl topic delete clipped --yes; "+create)
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "created again")
	p.expectValue("confirm", "")
	p.screenshots("trim-refused")

	p.open("/streams/default/clipped/trim?before=2")
	p.confirm("Delete records", "clipped")
	p.see("Deleted 4 records")
}

func TestResetUsesATimeOrRefusesIt(t *testing.T) {
	shared.run(t, "felixctl topic create timed --partitions 1 -c retention.ms=-1")
	client := shared.kafka(t)
	produce(t, client, "timed", 1, 5)
	commit(t, client, "timers", "timed", 5)
	at := epoch.Add(2 * time.Minute).UTC()
	p := shared.admin(t)
	p.open("/groups/timers/reset")
	p.fill("value", at.Format(time.RFC3339))
	p.click("Preview")
	p.seeIn("[role=alert]", "Move to is earliest")
	p.fill("to", "time", "value", "1430")
	p.click("Preview")
	p.seeIn("[role=alert]", "1970")
	p.fill("value", at.Format(time.RFC3339))
	p.click("Preview")
	p.see("at or after "+at.Format(time.DateTime), "up to 3 records delivered again")
	p.screenshots("reset-time")
}

func TestTypedRecordOutlastsARestartAndTheDeletionOfItsTopic(t *testing.T) {
	c := newCluster(t, 1)
	c.run(t, "felixctl topic create drafts")
	const path, text = "/streams/default/drafts/publish", "a long\ntext"
	p := c.admin(t)
	p.open(path)
	p.fill("key", "k", "value", text)
	check(t, c.Nodes[0].Kill())
	check(t, c.Nodes[0].Restart(t.Context()))
	p.click("Publish record")
	p.seeIn("h1", "Sign in")
	p.open(c.link(t))
	p.open(path)
	p.expectValue("value", text)

	c.run(t, "felixctl topic delete drafts --yes")
	p.click("Publish record")
	p.seeIn("#draft", "a long text")
	p.screenshots("draft")
	c.run(t, "felixctl topic create drafts")
	p.open(path)
	p.screenshots("publish")
	p.click("Publish record")
	p.see("at offset 0")
	p.open(path)
	p.expectValue("value", "")

	p.fill("key", "k", "tombstone", "on")
	p.click("Publish record")
	p.see("at offset 1", "--null")
	c.expect(t, "felixctl consume drafts --from 1 --exit -o json", `"value":null`)
}

func TestRuleFromTheConsoleAppliesToAClientWithACertificate(t *testing.T) {
	s, err := harness.StartSecured(t.Context(), harness.Felix, t.TempDir())
	check(t, err)
	t.Cleanup(func() { check(t, s.Stop()) })
	cert := s.CA.Issue(x509.Certificate{
		Subject: pkix.Name{CommonName: "till"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	pair, err := tls.X509KeyPair(cert.CertPEM, cert.KeyPEM)
	check(t, err)
	publish := func() error {
		client, err := kgo.NewClient(kgo.SeedBrokers(s.Addrs["SSL"]), kgo.DisableIdempotentWrite(),
			kgo.DialTLSConfig(&tls.Config{RootCAs: s.CA.Pool(), Certificates: []tls.Certificate{pair}}))
		check(t, err)
		defer client.Close()
		return client.ProduceSync(t.Context(), &kgo.Record{Topic: "receipts"}).FirstErr()
	}
	denied := func() bool { return errors.Is(publish(), kerr.TopicAuthorizationFailed) }
	p := signIn(t, "http://"+s.ListenerAddr("api")+"/console", "admin", harness.SecuredPassword)
	p.open("/streams")
	p.click("Create topic")
	p.fill("name", "receipts")
	p.submit()
	eventually(t, "the client is denied", denied)

	p.open("/access/roles/user:till")
	p.click("Add rule")
	p.fill("allow", "stream.publish", "object", "stream:default/default/receipts")
	p.submit()
	eventually(t, "the client may publish", func() bool { return publish() == nil })

	p.clickInRow("own rule", "Revoke")
	p.seeIn("dialog[open]", "user:till loses stream.publish on stream:default/default/receipts")
	p.screenshots("revoke")
	p.fill("confirm", p.eval(`field("confirm").dataset.confirm`))
	p.submit()
	eventually(t, "the client is denied again", denied)
}
