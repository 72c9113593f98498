package vfstest

// OpKind names a method of FS or File.
type OpKind uint8

// The kinds of calls, in the order of the interfaces.
const (
	OpOpen OpKind = iota + 1
	OpRemove
	OpRemoveAll
	OpRename
	OpMkdirAll
	OpReadDir
	OpStat
	OpSyncDir
	OpRead
	OpWrite
	OpClose
	OpSize
	OpTruncate
	OpSync
	OpDatasync
	OpPreallocate
	OpOpenVolume
	OpSyncfs
)

var opNames = [...]string{
	OpOpen: "open", OpRemove: "remove", OpRemoveAll: "remove all", OpRename: "rename", OpMkdirAll: "mkdir all",
	OpReadDir: "read dir", OpStat: "stat", OpSyncDir: "sync dir", OpRead: "read", OpWrite: "write", OpClose: "close",
	OpSize: "size", OpTruncate: "truncate", OpSync: "sync", OpDatasync: "datasync", OpPreallocate: "preallocate",
	OpOpenVolume: "open volume", OpSyncfs: "syncfs",
}

// String returns the name of the call.
func (k OpKind) String() string {
	if int(k) < len(opNames) && opNames[k] != "" {
		return opNames[k]
	}
	return "unknown"
}

// Mutates reports whether calls of this kind can change visible or durable state. OpOpen can, by creating or
// truncating a file.
func (k OpKind) Mutates() bool {
	switch k {
	case OpOpen, OpRemove, OpRemoveAll, OpRename, OpMkdirAll, OpSyncDir, OpWrite, OpTruncate, OpSync, OpDatasync, OpSyncfs:
		return true
	default:
		return false
	}
}

// Op describes a file system call. It is passed to Rule.Match and to Mem's hook.
type Op struct {
	// Kind is the method.
	Kind OpKind
	// Path is the name the file was opened with, or the first path argument of an FS method.
	Path string
	// NewPath is the destination of a rename.
	NewPath string
	// Off is the offset of a read, write or preallocation, or the size given to a truncation.
	Off int64
	// Len is the number of bytes of a read, write or preallocation.
	Len int64
}
