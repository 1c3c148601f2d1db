package disk

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"sort"
	"strings"
)

// Limits for reading a repository.
const (
	indexBytesMax  = 16 << 20
	commitBytesMax = 64 << 10
)

// Kinds and flags of index entries.
const (
	kindMask = 0o170000
	kindFile = 0o100000
	kindLink = 0o120000

	stageFlags   = 0x3000
	extendedFlag = 0x4000

	// [indexEntry] keeps the extended flags in its upper 16 bits.
	intentToAdd = 0x2000 << 16
	notOnDisk   = 0x4000 << 16
)

// Sizes in an index.
const (
	hashBytes   = 20
	headerBytes = 12
	entryBytes  = 62 // without extended flags and name
)

// Committed reports whether git could restore everything at the paths, or in the whole repository if there are no
// paths. Without untracked, the index must equal the last commit. With untracked, every file on disk must be in the
// index, even if git ignores it.
//
// It reads the files of the repository itself, because git would run programs that the repository's configuration
// names, and an agent may have written that. A file counts as changed if its size or time differs from the index, or if
// that is not certain.
func (d *Disk) Committed(dir string, paths []string, untracked bool) bool {
	repo := d.readRepository(dir)
	if repo == nil || len(d.view.Files) > 0 { // nobody has committed those files
		return false
	}

	scope := make([]string, 0, len(paths))
	for _, p := range paths {
		if i := strings.IndexAny(p, "*?[:"); i >= 0 {
			p = p[:i] // the directory, or the common beginning of the names
		}
		if !path.IsAbs(p) {
			p = dir + "/" + p
		}

		rel, ok := strings.CutPrefix(p+"/", repo.root+"/")
		if !ok {
			return false
		}
		scope = append(scope, strings.Trim(path.Clean("/"+rel), "/"))
	}

	known := map[string]bool{}
	for _, f := range repo.files {
		if !isInScope(f.name, scope) {
			continue
		}
		known[f.name] = true
		if !d.isUnchanged(repo, f) {
			return false
		}
	}

	if !untracked {
		return len(repo.tree) > 0 && bytes.Equal(repo.tree, d.headTree(repo))
	}
	if len(scope) == 0 {
		scope = []string{""}
	}

	for _, p := range scope {
		if !d.allKnown(repo.root, p, known) {
			return false
		}
	}

	return true
}

// Edited returns the files at or below a path that git tracks and that differ from the index. known is false if the
// repository cannot be read.
func (d *Disk) Edited(p string) (files []string, known bool) {
	if _, err := d.stat(p); d != nil && errors.Is(err, ErrAbsent) {
		return nil, true
	}

	repo := d.readRepository(p)
	if repo == nil {
		d.checkIndex(p)
		return nil, false
	}

	for _, f := range repo.files {
		file := repo.root + "/" + f.name
		if !strings.HasPrefix(file+"/", p+"/") || d.isUnchanged(repo, f) {
			continue
		}
		// A deleted file and a submodule have no content to lose.
		if isDir, exists := d.IsDir(file); exists && !isDir {
			files = append(files, file)
		}
	}
	return files, true
}

// checkIndex counts it as a missed look if the index of a path's repository exists and cannot be read.
func (d *Disk) checkIndex(p string) {
	repo := d.findRepository(p)
	if repo == nil {
		return
	}

	if _, err := d.readFile(repo.git+"/index", indexBytesMax); err != nil && !errors.Is(err, ErrAbsent) {
		_ = d.recordMiss("the Git index can't be read because " + err.Error())
	}
}

func isInScope(name string, scope []string) bool {
	for _, p := range scope {
		if p == "" || strings.HasPrefix(name, p) {
			return true
		}
	}
	return len(scope) == 0
}

type repository struct {
	root   string // the working tree
	git    string // the .git directory
	common string // the .git directory that several working trees share
	files  []indexEntry
	tree   []byte // tree object that equals the index, if git has cached it
}

type indexEntry struct {
	name             string
	mode, flags      uint32
	seconds, nanos   uint32
	size             uint32
	laterThanContent bool
}

// Repository returns the .git directory that all working trees of a directory's repository share, or "" if it finds
// none.
func (d *Disk) Repository(dir string) string {
	if r := d.findRepository(dir); r != nil {
		return r.common
	}
	return ""
}

// findRepository finds the directories of the repository that contains a directory. It returns nil if there is none.
func (d *Disk) findRepository(dir string) *repository {
	repo := repository{root: dir}
	for {
		isDir, ok := d.IsDir(repo.root + "/.git")
		if ok {
			repo.git = repo.root + "/.git"
			if !isDir { // a worktree: the file contains the path of its directory
				text, _ := d.Read(repo.git)
				repo.git = strings.TrimSpace(strings.TrimPrefix(text, "gitdir:"))
			}
			break
		}

		if d == nil || d.missed != nil { // a very deep path would take long
			return nil
		}

		// Git may treat a directory with HEAD as a bare repository.
		if _, bare := d.IsDir(repo.root + "/HEAD"); bare || repo.root == path.Dir(repo.root) {
			return nil
		}
		repo.root = path.Dir(repo.root)
	}

	repo.common = repo.git
	if text, err := d.Read(repo.git + "/commondir"); err == nil {
		repo.common = path.Join(repo.git, strings.TrimSpace(text))
	}
	return &repo
}

// readRepository reads the repository that contains a directory. It returns nil if there is none, or if its
// configuration is unusual.
func (d *Disk) readRepository(dir string) *repository {
	repo := d.findRepository(dir)
	if repo == nil {
		return nil
	}
	if config, err := d.Read(repo.common + "/config"); err != nil || !isSimpleConfig(config) {
		return nil
	}

	index, err := d.readFile(repo.git+"/index", indexBytesMax)
	if err != nil || !repo.parseIndex(index.content) {
		return nil
	}

	// A file that is as new as the index may have changed again within the same tick of the clock.
	written := index.modified
	for i := range repo.files {
		f := &repo.files[i]
		laterInSecond := written.Unix() == int64(f.seconds) && int64(written.Nanosecond()) > int64(f.nanos)
		f.laterThanContent = written.Unix() > int64(f.seconds) || laterInSecond
	}
	return repo
}

// isSimpleConfig reports whether a repository's configuration is simple: no other working tree, no included files, no
// other object format.
func isSimpleConfig(config string) bool {
	words := strings.FieldsFunc(strings.ToLower(config), func(r rune) bool {
		return r <= ' ' || r == '=' || r == '[' || r == ']'
	})
	return !slices.ContainsFunc(words, func(w string) bool {
		return slices.Contains([]string{"worktree", "worktreeconfig", "include", "includeif", "objectformat"}, w)
	})
}

// parseIndex parses an index of version 2, 3 or 4. gitformat-index(5) describes the format.
func (r *repository) parseIndex(index []byte) bool {
	if len(index) < headerBytes+hashBytes || string(index[:4]) != "DIRC" {
		return false
	}
	version := binary.BigEndian.Uint32(index[4:])
	count := binary.BigEndian.Uint32(index[8:])
	if version < 2 || version > 4 || int(count) > len(index)/entryBytes {
		return false
	}

	rest := index[headerBytes : len(index)-hashBytes] // the index ends with a checksum
	previous := ""
	r.files = make([]indexEntry, 0, count)
	for range count {
		file, size := readEntry(rest, version, previous)
		if size == 0 || size > len(rest) {
			return false
		}
		r.files = append(r.files, file)
		previous = file.name
		rest = rest[size:]
	}
	return r.readExtensions(rest)
}

// readEntry parses an entry of the index, and returns its size with padding. That is 0 for an invalid entry.
func readEntry(data []byte, version uint32, previousName string) (file indexEntry, size int) {
	if len(data) < entryBytes {
		return file, 0
	}

	field := func(i int) uint32 { return binary.BigEndian.Uint32(data[4*i:]) }
	file = indexEntry{
		seconds: field(2),
		nanos:   field(3),
		mode:    field(6),
		size:    field(9),
		flags:   uint32(binary.BigEndian.Uint16(data[entryBytes-2:])),
	}
	size = entryBytes

	if file.flags&extendedFlag != 0 {
		if size+2 > len(data) {
			return file, 0
		}
		file.flags |= uint32(binary.BigEndian.Uint16(data[size:])) << 16
		size += 2
	}

	// In version 4, a name begins with the previous one, without some bytes at its end.
	if version == 4 {
		drop, used := readVarint(data[size:])
		if used == 0 || drop > len(previousName) {
			return file, 0
		}
		file.name = previousName[:len(previousName)-drop]
		size += used
	}

	name, _, terminated := bytes.Cut(data[size:], []byte{0})
	if !terminated {
		return file, 0
	}
	file.name += string(name)
	size += len(name) + 1

	// Older versions pad an entry to a multiple of 8 bytes.
	if version < 4 {
		size = (size + 7) &^ 7
	}
	return file, size
}

// readExtensions parses what follows the entries. Each extension has four letters, its size and its content.
func (r *repository) readExtensions(data []byte) bool {
	for len(data) >= 8 {
		kind := string(data[:4])
		size := int(binary.BigEndian.Uint32(data[4:]))
		data = data[8:]

		// A small letter says that the index cannot be understood without the extension.
		if size > len(data) || kind[0] >= 'a' {
			return false
		}
		if kind == "TREE" {
			r.tree = rootTree(data[:size])
		}
		data = data[size:]
	}
	return len(data) == 0
}

// rootTree reads the first entry of the TREE extension: an empty name, the number of files (negative if the tree is out
// of date), the number of directories, and the tree's hash.
func rootTree(b []byte) []byte {
	line, rest, ok := bytes.Cut(b, []byte("\n"))
	isCurrentRoot := len(line) >= 2 && line[0] == 0 && line[1] != '-'
	if !ok || !isCurrentRoot || len(rest) < hashBytes {
		return nil
	}
	return rest[:hashBytes]
}

// readVarint reads a variable-length number as in git's packs: every byte except the last has its highest bit set.
func readVarint(b []byte) (value, size int) {
	for size < len(b) && size < 5 {
		c := b[size]
		value += int(c & 0x7f)
		size++
		if c&0x80 == 0 {
			return value, size
		}
		value = (value + 1) << 7
	}
	return 0, 0
}

// isUnchanged reports whether a file on the disk certainly equals its entry in the index.
func (d *Disk) isUnchanged(r *repository, f indexEntry) bool {
	kind := f.mode & kindMask
	inConflict := f.flags&stageFlags != 0
	lacksContent := f.flags&intentToAdd != 0
	isSubmodule := kind != kindFile && kind != kindLink
	if inConflict || lacksContent || isSubmodule {
		return false
	}
	if f.flags&notOnDisk != 0 {
		return true
	}
	info, err := await(d, func() (fs.FileInfo, error) { return os.Lstat(d.nativePath(r.root + "/" + f.name)) })
	if err != nil || info.Mode().IsRegular() != (kind == kindFile) || info.IsDir() {
		return false
	}

	// The index stores the low 32 bits of each number.
	changed := info.ModTime()
	sameSize := info.Size()&math.MaxUint32 == int64(f.size)
	sameTime := changed.Unix()&math.MaxUint32 == int64(f.seconds) && int64(changed.Nanosecond()) == int64(f.nanos)
	return f.laterThanContent && sameSize && sameTime
}

// allKnown reports whether every file at or below a path of the working tree is among the known ones.
func (d *Disk) allKnown(root, rel string, known map[string]bool) bool {
	if known[rel] {
		return true
	}
	entries, err := await(d, func() ([]os.DirEntry, error) { return os.ReadDir(d.nativePath(root + "/" + rel)) })
	if err != nil {
		// A file that git does not know cannot be listed either.
		_, err = d.stat(root + "/" + rel)
		return errors.Is(err, ErrAbsent)
	}

	for _, e := range entries {
		name := path.Join(rel, e.Name())
		if name == ".git" || known[name] {
			continue
		}
		if !e.IsDir() || !d.allKnown(root, name, known) {
			return false
		}
	}

	return true
}

// headTree returns the tree of the last commit, or nil if it is not known.
func (d *Disk) headTree(r *repository) []byte {
	commit, _ := d.Read(r.git + "/HEAD")
	if ref, is := strings.CutPrefix(strings.TrimSpace(commit), "ref: "); is {
		commit = d.resolveRef(r, ref)
	}

	id, err := hex.DecodeString(strings.TrimSpace(commit))
	if err != nil || len(id) != hashBytes {
		return nil
	}

	text, _ := await(d, func() (string, error) { return d.readCommit(r, id), nil })
	if i := strings.IndexByte(text, 0); i >= 0 { // skip the header: "commit", the length and a zero byte
		text = text[i+1:]
	}

	line, _, _ := strings.Cut(text, "\n")
	tree, err := hex.DecodeString(strings.TrimPrefix(line, "tree "))
	if err != nil {
		return nil
	}
	return tree
}

// resolveRef returns the commit that a reference names, or "".
func (d *Disk) resolveRef(r *repository, ref string) string {
	if commit, err := d.Read(r.common + "/" + ref); err == nil {
		return commit
	}

	packed, _ := d.Read(r.common + "/packed-refs")
	before, _, found := strings.Cut(packed, " "+ref+"\n")
	if !found {
		return ""
	}
	return before[strings.LastIndexByte(before, '\n')+1:]
}

// readCommit returns the text of a commit, or "" if it is not found or is stored as a delta. It runs within [await].
func (d *Disk) readCommit(r *repository, id []byte) string {
	name := hex.EncodeToString(id)
	if f, err := d.open(r.common + "/objects/" + name[:2] + "/" + name[2:]); err == nil {
		defer f.Close()
		return inflate(f)
	}

	packs, _ := os.ReadDir(d.nativePath(r.common + "/objects/pack"))
	for _, p := range packs {
		base, isIndex := strings.CutSuffix(p.Name(), ".idx")
		if !isIndex {
			continue
		}
		if text := d.readPackedCommit(r.common+"/objects/pack/"+base, id); text != "" {
			return text
		}
	}

	return ""
}

func inflate(from io.Reader) string {
	z, err := zlib.NewReader(from)
	if err != nil {
		return ""
	}
	text, _ := io.ReadAll(io.LimitReader(z, commitBytesMax))
	return string(text)
}

// readPackedCommit returns the text of a commit in a pack. gitformat-pack(5) describes the pack's index: a table of 256
// counts, the sorted hashes, a checksum of four bytes for each, and the offsets.
func (d *Disk) readPackedCommit(pack string, id []byte) string {
	idx, err := d.open(pack + ".idx")
	if err != nil {
		return ""
	}
	defer idx.Close()

	word := func(at int64) int64 {
		var b [4]byte
		if _, err := idx.ReadAt(b[:], at); err != nil {
			return 0
		}
		return int64(binary.BigEndian.Uint32(b[:]))
	}

	// Count n says how many hashes begin with a byte of at most n.
	const countsAt, hashesAt = 8, 8 + 4*256
	count := func(n byte) int64 { return word(countsAt + 4*int64(n)) }
	from := int64(0)
	if id[0] > 0 {
		from = count(id[0] - 1)
	}

	hash := make([]byte, hashBytes)
	at, found := sort.Find(int(count(id[0])-from), func(i int) int {
		if _, err := idx.ReadAt(hash, hashesAt+hashBytes*(from+int64(i))); err != nil {
			return 1
		}
		return bytes.Compare(id, hash)
	})
	if !found {
		return ""
	}

	offsetsAt := hashesAt + (hashBytes+4)*count(math.MaxUint8)
	return d.readPackedCommitAt(pack, word(offsetsAt+4*(from+int64(at))))
}

// readPackedCommitAt returns the text of the commit at an offset of a pack. A header with its type and length precedes
// it.
func (d *Disk) readPackedCommitAt(pack string, at int64) string {
	// With its highest bit set, the number points into a table of large offsets, which is not read.
	if at>>31 != 0 {
		return ""
	}
	f, err := d.open(pack + ".pack")
	if err != nil {
		return ""
	}
	defer f.Close()

	const typeCommit = 1 // in bits 4 to 6 of the first byte
	head := make([]byte, 16)
	if _, err := f.ReadAt(head, at); err != nil || head[0]>>4&7 != typeCommit {
		return ""
	}

	// The header ends with the first byte whose highest bit is clear.
	size := bytes.IndexFunc(head, func(c rune) bool { return c < 0x80 }) + 1
	return inflate(io.NewSectionReader(f, at+int64(size), commitBytesMax))
}
