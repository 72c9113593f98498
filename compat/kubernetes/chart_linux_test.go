package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

func TestNoRecordIsLostWithPodsAndVolumes(t *testing.T) {
	r := installRelease(t, target.current)
	l := r.startLoad()
	r.kubectl("delete", "pod", podName(1))
	r.awaitReady(1)

	t.Log("renew the certificates, and kill a pod")
	r.configure(target.current, 0, 1, 2)
	r.kubectl("delete", "pod", podName(1), "--force", "--grace-period=0")
	r.awaitReady(1)
	r.kubectl("rollout", "restart", "statefulset", "felix")
	r.awaitRollout()
	conn, err := r.dial(t.Context(), "tcp", "felix-0.felix."+r.namespace+".svc:9092")
	check(t, err)
	served := conn.(forwardedConn).Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw
	check(t, conn.Close())
	text, err := os.ReadFile(r.config(podName(0), "server.pem"))
	check(t, err)
	if issued, _ := pem.Decode(text); !bytes.Equal(served, issued.Bytes) {
		t.Error("felix-0 presents its old certificate")
	}

	for _, pod := range []int{0, 2} {
		t.Logf("replace the volume of %s", podName(pod))
		r.kubectl("delete", "pvc", "data-"+podName(pod), "--wait=false")
		r.kubectl("delete", "pod", podName(pod))
		r.awaitReady(pod)
	}
	l.verify()
}

func TestUpdateKeepsASecondNodeServingWhileOneIsDown(t *testing.T) {
	r := installRelease(t, target.current)
	l := r.startLoad()
	r.kubectl("patch", "secret", podName(0), "-p", `{"stringData":{"felix.yml":"invalid"}}`)
	r.kubectl("delete", "pod", podName(0))
	r.await("expected keys and values", "logs", podName(0))
	before := r.podField(1, ".metadata.uid") + r.podField(2, ".metadata.uid")
	r.kubectl("rollout", "restart", "statefulset", "felix")

	// The message repeats every 30 seconds. By its fourth time, the usual grace period would have ended.
	check(t, retry(t.Context(), patience, func() error {
		if n := strings.Count(r.kubectl("logs", podName(2)), "felix-0 is down"); n < 4 {
			return fmt.Errorf("felix-2 has logged its delay %d times", n)
		}
		return nil
	}))
	l.awaitWrites()
	if r.podField(1, ".metadata.uid")+r.podField(2, ".metadata.uid") != before {
		t.Fatal("the update has stopped a second pod")
	}

	t.Log("the update continues when felix-0 returns")
	r.kubectl("delete", "secret", podName(0))
	r.applySecret(0)
	r.kubectl("delete", "pod", podName(0))
	r.awaitRollout()
	l.verify()
}

func TestScaleDownAndUpAgain(t *testing.T) {
	r := installRelease(t, target.current)
	l := r.startLoad()
	r.configure(target.current, 3)
	r.upgrade("replicas=4")
	r.awaitRollout()
	r.felixctl("node add felix-3")
	r.felixctl("node rm felix-3 --yes")
	r.upgrade("replicas=3")
	r.kubectl("delete", "pvc/data-felix-3", "secret/felix-3")
	r.awaitRollout()

	r.configure(target.current, 3)
	r.upgrade("replicas=4")
	r.awaitRollout()
	r.felixctl("node add felix-3")
	if status := r.felixctl("cluster status --wait"); !strings.Contains(status, "4 of 4 live") {
		t.Errorf("got the status\n%s", status)
	}
	l.verify()
}

func TestUpgradeFromThePreviousRelease(t *testing.T) {
	if target.previous.image == "" {
		t.Skip("PREVIOUS_IMAGE is not set")
	}
	r := installRelease(t, target.previous)
	l := r.startLoad()
	r.upgrade("image=" + target.current.image)
	r.awaitRollout()
	r.felixctl("features finalize metadata_v4 --yes")
	l.verify()
}

func TestNotesLeadToARecordEvenIfTheSecretsAreLate(t *testing.T) {
	r := newRelease(t)
	r.install(target.current)
	r.await(`secret "felix-0" not found`, "get", "events")
	script := fmt.Sprintf("felix() { %q \"$@\"; }\n", target.current.felix) + r.notes(1) + r.notes(2) + r.notes(3)
	if out := r.shell(script); !strings.Contains(out, "hello\n") {
		t.Errorf("the commands printed\n%s", out)
	}
	if restarts := r.podField(0, ".status.containerStatuses[0].restartCount"); restarts != "0" {
		t.Errorf("felix-0 restarted %s times", restarts)
	}

	service := "felix." + r.namespace + ".svc"
	for _, host := range []string{"felix", service, service + ".cluster.local", "felix-1." + service + ".cluster.local"} {
		// These flags replace those of the notes. Without a server name, felixctl verifies the host that it dials.
		line := fmt.Sprintf("consume greetings --exit --protocol kafka --server-name= --brokers %s:9092 "+
			"--controlplane-url https://%[1]s:8443", host)
		if out := r.felixctl(line); !strings.Contains(out, "hello") {
			t.Errorf("through %s, got %q", host, out)
		}
		r.felixctl("node ls --controlplane-url https://" + host + ":8443")
	}
}

func TestImageThatCannotStartLeavesTheOtherNodesServing(t *testing.T) {
	r := installRelease(t, target.current)
	l := r.startLoad()
	before := r.podField(0, ".metadata.uid") + r.podField(1, ".metadata.uid")
	r.upgrade("image=localhost/felix:missing")
	r.await("ImagePullBackOff", "get", "pod", podName(2))
	// A second attempt, with an image that exits, must not reach the other pods either.
	r.upgrade("image=" + target.current.image + ",env.FELIX_LOG_FORMAT=invalid")
	r.await("CrashLoopBackOff", "get", "pod", podName(2))
	l.awaitWrites()
	r.helm("rollback", "felix", "1")
	r.awaitRollout()
	if r.podField(0, ".metadata.uid")+r.podField(1, ".metadata.uid") != before {
		t.Error("the update has stopped a second pod")
	}
	l.verify()
}

func TestAllPodsStopCleanlyAndStartUnaided(t *testing.T) {
	r := installRelease(t, target.current)
	l := r.startLoad()
	r.expectCleanStops([]int{0, 1, 2}, func() { r.kubectl("delete", "pods", "--all", "--wait=false") })
	for pod := range 3 {
		r.await("after a clean stop", "logs", podName(pod))
		r.awaitReady(pod)
	}
	l.verify()

	t.Log("uninstall while a node is down")
	r.kubectl("patch", "secret", podName(0), "-p", `{"stringData":{"felix.yml":"invalid"}}`)
	r.kubectl("delete", "pod", podName(0))
	r.expectCleanStops([]int{1, 2}, func() { r.helm("uninstall", "felix") })
}

// expectCleanStops requires the pods to stop cleanly after stop, and without using their delay.
func (r *release) expectCleanStops(pods []int, stop func()) {
	const limit = 90 * time.Second
	logs := make([]*os.File, len(pods))
	var followers []*exec.Cmd
	for i, pod := range pods {
		argv := r.kubectlArgv("logs", "--follow", podName(pod))
		cmd := exec.CommandContext(r.t.Context(), argv[0], argv[1:]...)
		var err error
		logs[i], err = os.CreateTemp(r.dir, "log")
		cmd.Stdout = logs[i]
		check(r.t, errors.Join(err, cmd.Start(), logs[i].Close()))
		check(r.t, awaitText(r.t.Context(), logs[i].Name(), "serving", limit))
		followers = append(followers, cmd)
	}
	stop()
	for i, cmd := range followers {
		check(r.t, awaitText(r.t.Context(), logs[i].Name(), "drain complete", limit))
		check(r.t, cmd.Wait())
	}
}

func awaitText(ctx context.Context, path, want string, limit time.Duration) error {
	return retry(ctx, limit, func() error {
		text, err := os.ReadFile(path)
		if !bytes.Contains(text, []byte(want)) {
			return errors.Join(err, fmt.Errorf("no %q in the log:\n%s", want, text))
		}
		return nil
	})
}
