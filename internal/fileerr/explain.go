package fileerr

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

var (
	// systemDir matches the directories whose owner must never change. On macOS, some are links into /private.
	systemDir = regexp.MustCompile(`^(/private)?/(|etc|home|media|mnt|opt|private|root|run|srv|tmp|var|` +
		`Applications|Library|Users|Volumes|(home|Users)/[^/]+|` +
		`var/(backups|cache|db|empty|folders|lib|local|log|mail|opt|root|run|spool|tmp)|` +
		`(bin|boot|dev|lib|lib64|proc|sbin|sys|System|usr)(/.*)?)$`)
	// configDir matches the configuration of other programs.
	configDir = regexp.MustCompile(`^/(private/)?etc/`)
	shellWord = regexp.MustCompile(`^[\w/.@+-]+$`)
)

// InDir records that the command which failed with err keeps its files in dir, so that a remedy can cover all of them
// at once. The message stays the same, as does a directory that err already has. It returns nil if err is nil.
func InDir(dir string, err error) error {
	if err == nil || dir == "" || errors.As(err, new(*dirError)) {
		return err
	}
	return &dirError{error: err, dir: dir}
}

type dirError struct {
	error
	dir string
}

func (e *dirError) Unwrap() error { return e.error }

// OnlyReading records that the command which failed with err only reads files. They may belong to a running node, so
// the remedy must not change their owner. err must not be nil.
func OnlyReading(err error) error { return &readerError{err} }

type readerError struct{ error }

func (e *readerError) Unwrap() error { return e.error }

// CopyingFrom records that the command which failed with err reads the files in dir, but writes elsewhere. Another user
// may still write to dir, so the remedy must not change its owner. It returns nil if err is nil.
func CopyingFrom(dir string, err error) error {
	if cause := findCause(err); cause == nil || !contains(absolute(dir), absolute(cause.Path)) {
		return err
	}
	return &sourceError{error: err, dir: absolute(dir)}
}

type sourceError struct {
	error
	dir string
}

func (e *sourceError) Unwrap() error { return e.error }

// Explain wraps err with a remedy if a file's permissions or a read-only file system have caused it. It returns other
// errors unchanged. environ is the environment of the process.
func Explain(err error, environ []string) error {
	return explain(err, environ, owner{os.Geteuid(), os.Getegid()})
}

func explain(err error, environ []string, self owner) error {
	cause := findCause(err)
	if cause == nil {
		return err
	}
	isSet := func(name string) bool {
		return slices.ContainsFunc(environ, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	}
	f := failure{
		path: absolute(cause.Path), createsDir: cause.Op == "mkdir", self: self,
		inImage: isSet("FELIX_IMAGE_CONFIG_DIR"), inUnit: isSet("INVOCATION_ID"),
		onlyReads: errors.As(err, new(*readerError)),
	}
	if marked, ok := errors.AsType[*dirError](err); ok {
		if dir := absolute(marked.dir); contains(dir, f.path) || contains(f.path, dir) {
			f.dir = dir
		}
	}
	if marked, ok := errors.AsType[*sourceError](err); ok {
		f.source = marked.dir
	}
	var remedy string
	if errors.Is(cause, syscall.EROFS) {
		remedy = f.readOnlyRemedy()
	} else {
		remedy = f.deniedRemedy()
	}
	if remedy == "" {
		return err
	}
	return fmt.Errorf("%w: %s", err, remedy)
}

// findCause returns the first error in the tree of err that has a remedy, or nil.
func findCause(err error) *fs.PathError {
	if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return nil
	}
	switch e := err.(type) { //nolint:errorlint // errors.As would stop at an unrelated file error of errors.Join
	case *fs.PathError:
		return e
	case *os.LinkError:
		return &fs.PathError{Op: e.Op, Path: e.New, Err: e.Err}
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			if cause := findCause(part); cause != nil {
				return cause
			}
		}
	}
	return findCause(errors.Unwrap(err))
}

type owner struct{ uid, gid int }

// String returns the argument for chown.
func (o owner) String() string { return fmt.Sprintf("%d:%d", o.uid, o.gid) }

func (o owner) name() string {
	id := strconv.Itoa(o.uid)
	if u, err := user.LookupId(id); err == nil {
		return u.Username
	}
	return id
}

// sudoUser returns the argument for sudo -u, which requires a # before a numeric ID.
func (o owner) sudoUser() string {
	name := o.name()
	if name == strconv.Itoa(o.uid) {
		name = "#" + name
	}
	return quote(name)
}

// failure describes a failed file operation.
type failure struct {
	path            string
	dir             string // the directory of InDir, if it is related to path
	source          string // the directory of CopyingFrom, if it contains path
	createsDir      bool
	onlyReads       bool
	self            owner
	inImage, inUnit bool
}

// checkMounted precedes every remedy that makes a directory writable. On the mount point of a missing disk, such a
// remedy would start a node without its data.
const checkMounted = "if it belongs on another volume, first check that the volume is mounted; "

func (f *failure) readOnlyRemedy() string {
	dir := f.dir
	if dir == "" {
		dir = filepath.Dir(f.path)
		if f.createsDir {
			dir = f.path
		}
	}
	switch {
	case f.inImage:
		return "mount a writable volume at " + dir + ", without :ro or readOnly"
	case f.inUnit:
		return fmt.Sprintf("%sthe systemd unit can write only to the directories that it lists, so create %s for its "+
			"user, and add ReadWritePaths=%[2]s and RequiresMountsFor=%[2]s with systemctl edit "+
			"(see docs/guides/production.md); if it is listed, look for disk errors in the kernel's log", checkMounted, dir)
	default:
		return checkMounted + "mount " + dir + " for writing, or choose another path; a file system also becomes " +
			"read-only after disk errors, which the kernel's log shows"
	}
}

func (f *failure) deniedRemedy() string {
	obstacle, info := f.findObstacle()
	if info == nil {
		return ""
	}
	o, known := ownerOf(info)
	switch {
	case !known:
		return ""
	case f.inUnit && info.Mode().Perm() == 0 && (obstacle == "/home" || obstacle == "/root"):
		return "ProtectHome in the systemd unit hides " + obstacle + ": choose a path outside it"
	case o.uid == f.self.uid && info.Mode().Perm()&0o600 == 0o600 && (!info.IsDir() || info.Mode()&0o100 != 0):
		if f.inImage {
			return "the permissions allow this, so SELinux may deny it: add :Z to the volume's options"
		}
		return ""
	case o.uid == f.self.uid:
		return "restore the owner's permissions with chmod u+rwX " + quote(obstacle)
	}
	fact := fmt.Sprintf("%s belongs to user %s, and this command runs as user %s", obstacle, o.name(), f.self.name())
	if f.source != "" { // running the command as that user would give its output the wrong owner
		return fmt.Sprintf("%s: copy %s to another place, make %s the owner of the copy, and use the copy", fact,
			f.source, f.self)
	}
	target := f.dir
	if target == "" && f.createsDir && systemDir.MatchString(obstacle) {
		target = f.path
	}
	target = cmp.Or(target, obstacle)
	if f.inImage {
		// The same path on the host may hold the data of another node, so the command must not name it.
		remedy := fmt.Sprintf("%s: on the host, give the directory or volume that is mounted for %s to this user with "+
			"sudo chown -R %s HOST_DIRECTORY", fact, target, f.self)
		if o.uid != 0 {
			remedy += ", or run the container with --user " + o.String()
		}
		return remedy + "; on Kubernetes, set fsGroup"
	}
	if f.onlyReads {
		return fact + ": run the command as that user, with sudo -u " + o.sudoUser()
	}
	isAbove := obstacle != target && contains(obstacle, target)
	if isAbove && info.Mode()&0o001 == 0 { // no change to target would help
		return fact + ": choose a path outside it, or let other users pass through it with sudo chmod o+x " +
			quote(obstacle)
	}
	if !f.mayTakeOver(target) {
		return fact + ": choose another path, or run the command as that user"
	}
	remedy := fact + ": "
	if target == f.dir && contains(obstacle, target) {
		remedy += checkMounted
	}
	chown := f.chownFor(target, o)
	if chown == "" {
		return remedy + target + " may hold the files of other programs, so run the command as that user, or choose " +
			"a directory that only Felix uses; if Felix already has files there, give only those to this user"
	}
	if o.uid == 0 {
		remedy += "if only Felix uses it, as after a command that was run with sudo, "
	} else {
		remedy += "run the command as that user, or, if that user no longer needs it, "
	}
	remedy += "give it to this user with "
	if resolved, err := filepath.EvalSymlinks(target); err == nil {
		target = resolved // chown -R does not follow a link
	} else {
		remedy += "sudo mkdir -p " + quote(target) + " && "
	}
	return remedy + fmt.Sprintf("sudo %s %s %s", chown, f.self, quote(target))
}

// chownFor returns the command that gives target to this user, or "" if that could take another program's files.
// previous owns the file or directory that has denied the operation.
func (f *failure) chownFor(target string, previous owner) string {
	if info, err := os.Stat(target); err != nil || !info.IsDir() {
		return "chown"
	}
	entries, err := os.ReadDir(target)
	if err != nil {
		// Felix's directories are private, so often only their name identifies them.
		if strings.Contains(filepath.Base(target), "felix") {
			return "chown -R"
		}
		if previous.uid == 0 { // root keeps its access, and the next attempt can see whose files are inside
			return "chown"
		}
		return ""
	}
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" })
	if len(entries) == 0 {
		return "chown"
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			if o, _ := ownerOf(info); o.uid != 0 && o.uid != f.self.uid && o.uid != previous.uid {
				return "" // a third user shares the directory
			}
		}
	}
	if f.hasFelixFiles(target) {
		return "chown -R"
	}
	return ""
}

// hasFelixFiles reports whether dir holds a node's data, a configuration, backups or tiered objects.
func (f *failure) hasFelixFiles(dir string) bool {
	commonName := filepath.Base(f.path) == "LOCK" // many databases have such a file
	if info, err := os.Stat(f.path); err == nil && !info.IsDir() && contains(dir, f.path) && !commonName {
		return true // the command has tried to use this file
	}
	patterns := []string{
		"shards", "meta/node.json", "config/node-1.yml", "controllers.txt", "felix.yml", "felixctl.toml",
		"backups/*T*Z", "*/store/*.owner",
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
		return len(matches) > 0
	})
}

// mayTakeOver reports whether it is safe to advise giving target to this user. A file that the user has merely named,
// such as /etc/shadow or the key of a node that runs as another user, must keep its owner.
func (f *failure) mayTakeOver(target string) bool {
	if systemDir.MatchString(target) { // even if it is a link to another place
		return false
	}
	isCommandsDir := target == f.dir
	if resolved, err := filepath.EvalSymlinks(target); err == nil {
		target = resolved // the remedy would name this path
	}
	switch {
	case systemDir.MatchString(target):
		return false
	case f.createsDir && target == f.path:
		return true // it does not exist yet
	case isCommandsDir:
		return !configDir.MatchString(target) || strings.Contains(target, "felix")
	}
	// Another user's file inside this user's directory is what a command under sudo leaves behind.
	return f.isInOwnDir(target)
}

// isInOwnDir reports whether a directory above target belongs to this user.
func (f *failure) isInOwnDir(target string) bool {
	for dir := filepath.Dir(target); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil {
			if o, _ := ownerOf(info); o.uid == f.self.uid {
				return true
			}
		}
	}
	return false
}

// findObstacle returns the file or directory whose permissions have probably denied the operation.
func (f *failure) findObstacle() (path string, info fs.FileInfo) {
	for path = f.path; ; path = filepath.Dir(path) {
		var err error
		if info, err = os.Stat(path); err == nil {
			break
		}
		if path == filepath.Dir(path) {
			return "", nil
		}
	}
	// Replacing or deleting one's own file requires access to its directory.
	if o, _ := ownerOf(info); path == f.path && o.uid == f.self.uid && info.Mode().Perm()&0o600 == 0o600 {
		if parent, err := os.Stat(filepath.Dir(path)); err == nil && !info.IsDir() {
			return filepath.Dir(path), parent
		}
	}
	return path, info
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// contains reports whether path is dir or lies under it.
func contains(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// quote returns path as one word for a shell.
func quote(path string) string {
	if shellWord.MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
