// Package action plans and runs the REST API's destructive actions. An action first works out its effect, which is all
// that a dry run does. The result includes a request that pins down that effect. See "Destructive actions" in
// docs/reference/control-api.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A [Planner] runs on the controller. It calls the [Node] that leads each shard, which reports what the shard has below
// a position, trims it, and moves or deletes a queue. A call names a shard by the ID of its topic, so it never reaches
// a topic that was created again. Only controllers may make the calls.
package action
