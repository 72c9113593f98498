package budget

// Release is an operator's request to delete the state that is charged to one account.
type Release struct {
	Owner       // an empty User selects only what is charged to the tenant directly
	Force  bool // also delete objects that are in use
	DryRun bool
	// Report is called for each of the account's objects, possibly under a lock. kept is the reason why the object is
	// not deleted, or empty.
	Report func(name, kept string)
}

// Selects reports whether r includes the state that is charged to a user of a tenant.
func (r *Release) Selects(tenant, user string) bool {
	return tenant == r.Tenant && user == r.User
}

// Approve reports an object, and returns whether to delete it. inUse is empty unless clients may depend on the object.
func (r *Release) Approve(name, inUse string) bool {
	if r.Force {
		inUse = ""
	}
	r.Report(name, inUse)
	return inUse == "" && !r.DryRun
}
