package schemas

const usePermanent = "Set permanent=true to delete permanently"

func deleteSubject(c *call) (any, error) {
	list := c.storedVersions(subjectKey(c.subject))
	live, permanent := c.versions(subjectKey(c.subject), false), c.flag("permanent")
	switch {
	case len(list) == 0:
		return nil, errNoSubject(c.subject)
	case permanent && len(live) > 0:
		return nil, newError(codeSubjectNotDeleted, "Subject '%s' was not deleted first before being permanently deleted",
			c.subject)
	case !permanent && len(live) == 0:
		return nil, newError(codeSubjectDeleted, "Subject '%s' was soft deleted."+usePermanent, c.subject)
	case !permanent:
		list = live
	}
	return mapped(list, version.number), c.deleteVersions(list, permanent)
}

func deleteVersion(c *call) (any, error) {
	permanent := c.flag("permanent")
	// "latest" is always a live version. A repeated request must not go on to destroy older ones.
	v, err := c.findVersion(!c.wantsLatest())
	switch {
	case err != nil:
		return nil, err
	case permanent && !v.Deleted:
		return nil, newError(codeVersionNotDeleted,
			"Subject '%s' Version %d was not deleted first before being permanently deleted", c.subject, v.number())
	case !permanent && v.Deleted:
		return nil, newError(codeVersionDeleted, "Subject '%s' Version %d was soft deleted."+usePermanent, c.subject,
			v.number())
	}
	return v.number(), c.deleteVersions([]version{v}, permanent)
}

// deleteVersions deletes versions of the request's subject.
func (c *call) deleteVersions(list []version, permanent bool) error {
	if err := c.checkWritable(); err != nil {
		return err
	}
	deleting := map[key]bool{}
	for _, v := range list {
		deleting[v.key] = true
	}
	// The ID of a soft-deleted version still resolves. Such a version therefore keeps its schema and its references from
	// a permanent delete, but not from a soft one.
	used := map[int32]bool{}
	staysInUse := func(id int32) bool {
		if _, known := used[id]; !known {
			used[id] = c.usedOutside(id, deleting, permanent)
		}
		return used[id]
	}
	for _, v := range list {
		for referrer := range c.search(byReference(v.key)) {
			if staysInUse(referrer.number()) {
				return newError(codeReferenced, "schema %d refers to version %d of subject %q: delete it first",
					referrer.number(), v.number(), c.subject)
			}
		}
		if !permanent {
			c.changes = append(c.changes, change{v.key, &value{User: v.User, ID: v.ID, Deleted: true}})
			continue
		}
		c.delete(v.key)
		if !staysInUse(v.ID) {
			c.delete(schemaKey(v.ID))
		}
	}
	if permanent && len(list) == len(c.storedVersions(subjectKey(c.subject))) {
		c.unset(&levelSetting, &normalizeSetting, &modeSetting)
	}
	return nil
}

// usedOutside reports whether a version that is not in the given set has an ID.
func (r *registry) usedOutside(id int32, set map[key]bool, withDeleted bool) bool {
	for v := range r.uses(id, withDeleted) {
		if !set[v.key] {
			return true
		}
	}
	return false
}
