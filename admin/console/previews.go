package console

import (
	"encoding/json/v2"
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// The REST API previews and guards the destructive actions. A dry run returns the request that has exactly its effect.
// A page puts that request into its form, and the form's action sends it back.

const previewedField = "previewed"

// preview is the dry run of an action, for the templates "effect" and "confirm-preview".
type preview struct {
	apitypes.Effect
	Request string // JSON for previewedField
	Error   string // why there is no preview
}

// dryRun previews the action at path. effect and confirmed point into out.
func (r *request) dryRun(path string, req, out any, effect *apitypes.Effect, confirmed any) preview {
	err := r.rest(http.MethodPost, path+"?dry_run=true", req, out)
	var text []byte
	if err == nil {
		text, err = json.Marshal(confirmed, json.Deterministic(true))
	}
	return preview{Effect: *effect, Request: string(text), Error: messageOf(err)}
}

// previewed decodes the request that the form's preview has returned.
func (r *request) previewed(req any) error {
	if json.Unmarshal([]byte(r.raw(previewedField)), req) != nil {
		return invalid("This form has no preview. Check the new one, and confirm again.")
	}
	return nil
}

func (r *request) streamAction(name string) string {
	return r.namespacePath("streams", r.path("stream"), name)
}

// Question returns the summary as a sentence.
func (p preview) Question() string { return "This will " + p.Summary + "." }

// Notices returns what the user must know besides the summary.
func (p preview) Notices() (notices []string) {
	if p.InUse != "" {
		notices = append(notices, sentence(p.InUse))
	}
	for _, warning := range p.Warnings {
		notices = append(notices, sentence(warning))
	}
	return notices
}

func previewQueueDeletion(r *request) preview {
	var out apitypes.QueueDeletion
	req := apitypes.QueueRequest{Group: r.path("group")}
	p := r.dryRun(r.streamAction("delete-queue"), req, &out, &out.Effect, &out.Request)
	p.Summary += ". The records stay in the topic"
	return p
}

func deleteQueue(r *request) (outcome, error) {
	var req apitypes.QueueDeletionRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	req.Group, req.Force = r.path("group"), r.forced()
	var out apitypes.QueueDeletion
	err := r.rest(http.MethodPost, r.streamAction("delete-queue"), req, &out)
	message := "Deleted queue group " + req.Group + ". " + sentence(out.Afterwards)
	return outcome{message: message, next: link("queues")}, err
}

func previewGroupDeletion(r *request) preview {
	var out apitypes.GroupDeletion
	req := apitypes.GroupRequest{Group: r.path("group")}
	return r.dryRun(r.tenantPath("delete-group"), req, &out, &out.Effect, &out.Request)
}

func deleteGroup(r *request) (outcome, error) {
	var req apitypes.GroupRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	req.Group, req.Force = r.path("group"), r.forced()
	err := r.rest(http.MethodPost, r.tenantPath("delete-group"), req, nil)
	return outcome{message: "Deleted group " + req.Group + ".", next: link("groups")}, err
}
