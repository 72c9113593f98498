package console

import (
	"path"
	"strings"
	"testing"
)

// A new action needs a decision: if it can delete or skip data that the user has not named, it needs a preview.
func TestEveryActionThatDeletesDataIsPreviewed(t *testing.T) {
	kinds := map[string]string{}
	for kind, actions := range map[string]string{
		"previewed": `{stream}/settings:delete trim:trim {group}:delete reset:apply seek:apply {cache}:delete
			dead-letters:discard-all dead-letters:redrive-all`,
		// These count at the first submission, and need a second one if anything would be lost.
		"warned":              `{stream}/settings:configure {stream}/settings:set-config {stream}/settings:reset-config`,
		"counted in the form": `drain:drain {id}:remove`,
		"named": `entry:delete entry:delete-counter entry:expire-counter entry:put dead-letters:discard {group}:cancel
			transactions:abort moves:move moves:rebalance`,
		"keeps data": `streams:create schedules:pause schedules:resume schedules:run publish:publish
			{stream}/settings:add-shards register:check register:register {group}/settings:configure dead-letters:redrive
			caches:create {cache}:put entry:add {id}:undrain moves:pause moves:resume moves:cancel access:create roles:grant
			{user}:rotate {user}:finish {user}:cancel {user}:delete {user}:grant {user}:revoke {user}:assign {user}:add-member
			{user}:unassign {role}:grant {role}:revoke {role}:assign {role}:add-member {role}:unassign`,
	} {
		for name := range strings.FieldsSeq(actions) {
			kinds[name] = kind
		}
	}
	for _, s := range allScreens() {
		page := path.Base(s.path)
		if page == "settings" {
			page = path.Base(path.Dir(s.path)) + "/settings"
		}
		for name, a := range s.actions {
			switch kinds[page+":"+name] {
			case "":
				t.Errorf("%s:%s is not listed", page, name)
			case "previewed":
				if _, err := a.run(sampleRequest("previewed=")); !strings.Contains(messageOf(err), "no preview") {
					t.Errorf("%s:%s without a preview: %v", page, name, err)
				}
			}
		}
	}
}
