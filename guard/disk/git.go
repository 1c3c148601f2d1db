package disk

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"encoding/hex"
	"io"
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
	kindMask, kindFile, kindLink = 0o170000, 0o100000, 0o120000

	stageFlags, extendedFlag = 0x3000, 0x4000
	intentToAdd, notOnDisk   = 0x2000, 0x4000
)

// Committed reports whether git could restore everything at the paths, or in the whole repository if there are no
// paths. Without untracked, the index must equal the last commit. With untracked, every file on disk must be in the
// index, even if git ignores it.
//
// It reads the files of the repository itself, because git would run programs that the repository's configuration
// names, and an agent may have written that. A file counts as changed if its size or time differs from the index, or if
// that is not certain.
func (d *Disk) Committed(dir string, paths []string, untracked bool) bool {
	r := d.repository(dir)
	if r == nil || len(d.view.Files) > 0 { // nobody has committed those files
		return false
	}

	scope := make([]string, 0, len(paths))
	for _, p := range paths {
		if i := strings.IndexAny(p, "*?[:"); i >= 0 {
			p = p[:i] // the folder, or the common beginning of the names
		}
		if !path.IsAbs(p) {
			p = dir + "/" + p
		}

		rel, ok := strings.CutPrefix(p+"/", r.root+"/")
		if !ok {
			return false
		}
		scope = append(scope, strings.Trim(path.Clean("/"+rel), "/"))
	}

	known := map[string]bool{}
	for _, f := range r.files {
		if !within(f.name, scope) {
			continue
		}
		known[f.name] = true
		if !d.unchanged(r, f) {
			return false
		}
	}

	if !untracked {
		return len(r.tree) > 0 && bytes.Equal(r.tree, d.headTree(r))
	}
	if len(scope) == 0 {
		scope = []string{""}
	}

	for _, p := range scope {
		if !d.allKnown(r.root, p, known) {
			return false
		}
	}

	return true
}

func within(name string, scope []string) bool {
	for _, p := range scope {
		if p == "" || strings.HasPrefix(name, p) {
			return true
		}
	}
	return len(scope) == 0
}

type repository struct {
	root   string // the working tree
	git    string // the .git folder
	common string // the .git folder that several working trees share
	files  []indexed
	tree   []byte // tree object that equals the index, if git has cached it
}

type indexed struct {
	name             string
	mode, flags      uint32
	seconds, nanos   uint32
	size             uint32
	laterThanContent bool
}

// Repository returns the .git folder that all working trees of a folder's repository share, or "" if it finds none.
func (d *Disk) Repository(dir string) string {
	if r := d.locate(dir); r != nil {
		return r.common
	}
	return ""
}

// locate finds the folders of the repository that contains a folder. It returns nil if there is none.
func (d *Disk) locate(dir string) *repository {
	r := repository{root: dir}
	for {
		isDir, ok := d.IsDir(r.root + "/.git")
		if ok {
			r.git = r.root + "/.git"
			if !isDir { // a worktree: the file contains the path of its folder
				text, _ := d.Read(r.git)
				r.git = strings.TrimSpace(strings.TrimPrefix(text, "gitdir:"))
			}
			break
		}

		if d == nil || d.looks > looksMax { // a very deep path would take long
			return nil
		}
		if _, bare := d.IsDir(r.root + "/HEAD"); bare || r.root == path.Dir(r.root) { // git may treat this folder as a bare repository
			return nil
		}
		r.root = path.Dir(r.root)
	}

	r.common = r.git
	if text, ok := d.Read(r.git + "/commondir"); ok {
		r.common = path.Join(r.git, strings.TrimSpace(text))
	}
	return &r
}

// repository reads the repository that contains a folder. It returns nil if there is none, or if its configuration is
// unusual.
func (d *Disk) repository(dir string) *repository {
	r := d.locate(dir)
	if r == nil {
		return nil
	}
	if config, ok := d.Read(r.common + "/config"); !ok || !ordinary(config) {
		return nil
	}
	if !d.may(r.git + "/index") {
		return nil
	}

	info, err := os.Lstat(d.native(r.git + "/index"))
	if err != nil || !info.Mode().IsRegular() || info.Size() > indexBytesMax {
		return nil
	}

	index, err := os.ReadFile(d.native(r.git + "/index"))
	if err != nil || !r.read(index) {
		return nil
	}

	written := info.ModTime()
	for i := range r.files {
		f := &r.files[i]
		f.laterThanContent = written.Unix() > int64(f.seconds) || written.Unix() == int64(f.seconds) && int64(written.Nanosecond()) > int64(f.nanos)
	}
	return r
}

// ordinary reports whether a repository's configuration is simple: no other working tree, no included files, no other
// object format.
func ordinary(config string) bool {
	words := strings.FieldsFunc(strings.ToLower(config), func(r rune) bool {
		return r <= ' ' || r == '=' || r == '[' || r == ']'
	})
	return !slices.ContainsFunc(words, func(w string) bool {
		return slices.Contains([]string{"worktree", "worktreeconfig", "include", "includeif", "objectformat"}, w)
	})
}

// read parses an index of version 2, 3 or 4. gitformat-index(5) describes the format.
func (r *repository) read(b []byte) bool {
	if len(b) < 32 || string(b[:4]) != "DIRC" {
		return false
	}

	version := binary.BigEndian.Uint32(b[4:])
	count := binary.BigEndian.Uint32(b[8:])
	if version < 2 || version > 4 || int(count) > len(b)/62 {
		return false
	}

	end := len(b) - 20 // without the checksum
	at := 12
	previous := ""
	r.files = make([]indexed, 0, count)
	for range count {
		if at+62 > end {
			return false
		}

		field := func(i int) uint32 { return binary.BigEndian.Uint32(b[at+4*i:]) }
		f := indexed{
			seconds: field(2),
			nanos:   field(3),
			mode:    field(6),
			size:    field(9),
			flags:   uint32(binary.BigEndian.Uint16(b[at+60:])),
		}

		name := at + 62
		if f.flags&extendedFlag != 0 {
			f.flags |= uint32(binary.BigEndian.Uint16(b[name:])) << 16
			name += 2
			if name > end {
				return false
			}
		}

		if version == 4 { // the name shares a prefix with the previous one
			drop, size := offset(b[name:end])
			if size == 0 || drop > len(previous) {
				return false
			}
			name += size
			previous = previous[:len(previous)-drop]
		} else {
			previous = ""
		}

		length := bytes.IndexByte(b[name:end], 0)
		if length < 0 {
			return false
		}

		f.name = previous + string(b[name:name+length])
		previous = f.name
		if version == 4 {
			at = name + length + 1
		} else {
			at += (name + length - at + 8) &^ 7
		}

		r.files = append(r.files, f)
	}

	for at+8 <= end {
		kind := string(b[at : at+4])
		size := int(binary.BigEndian.Uint32(b[at+4:]))
		at += 8
		if size > end-at || kind[0] >= 'a' { // a mandatory extension
			return false
		}
		if kind == "TREE" {
			r.tree = rootTree(b[at : at+size])
		}
		at += size
	}

	return at == end
}

// rootTree reads the first entry of the TREE extension: an empty name, the number of files (negative if the tree is out
// of date), the number of folders, and the tree's hash.
func rootTree(b []byte) []byte {
	line, rest, ok := bytes.Cut(b, []byte("\n"))
	if !ok || len(line) < 2 || line[0] != 0 || line[1] == '-' || len(rest) < 20 {
		return nil
	}
	return rest[:20]
}

// offset reads a variable-length number as in git's packs: every byte except the last has its highest bit set.
func offset(b []byte) (value, size int) {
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

func (d *Disk) unchanged(r *repository, f indexed) bool {
	kind := f.mode & kindMask
	if f.flags&stageFlags != 0 || f.flags>>16&intentToAdd != 0 || kind != kindFile && kind != kindLink {
		return false // a conflict, a file without content, or a submodule
	}
	if f.flags>>16&notOnDisk != 0 {
		return true
	}
	if d.late() {
		return false
	}

	info, err := os.Lstat(d.native(r.root + "/" + f.name))
	if err != nil || info.Mode().IsRegular() != (kind == kindFile) || info.IsDir() {
		return false
	}

	changed := info.ModTime()
	size, seconds := info.Size()&math.MaxUint32, changed.Unix()&math.MaxUint32 // the index stores the low 32 bits
	return f.laterThanContent && size == int64(f.size) && seconds == int64(f.seconds) && int64(changed.Nanosecond()) == int64(f.nanos)
}

func (d *Disk) allKnown(root, rel string, known map[string]bool) bool {
	if known[rel] {
		return true
	}
	if d.late() {
		return false
	}

	entries, err := os.ReadDir(d.native(root + "/" + rel))
	if err != nil {
		return os.IsNotExist(err)
	}

	for _, e := range entries {
		name := path.Join(rel, e.Name())
		if name != ".git" && !known[name] && (!e.IsDir() || !d.allKnown(root, name, known)) {
			return false
		}
	}

	return true
}

// headTree returns the tree of the last commit, or nil if it is not known.
func (d *Disk) headTree(r *repository) []byte {
	commit, ok := d.Read(r.git + "/HEAD")
	if ref, is := strings.CutPrefix(strings.TrimSpace(commit), "ref: "); is {
		commit, ok = d.Read(r.common + "/" + ref)
		if !ok {
			packed, _ := d.Read(r.common + "/packed-refs")
			commit, _, ok = strings.Cut(packed, " "+ref+"\n")
			commit = commit[strings.LastIndexByte(commit, '\n')+1:]
		}
	}

	id, err := hex.DecodeString(strings.TrimSpace(commit))
	if !ok || err != nil || len(id) != 20 {
		return nil
	}

	text := d.commit(r, id)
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

// commit returns the text of a commit, or "" if it is not found or is stored as a delta.
func (d *Disk) commit(r *repository, id []byte) string {
	name := hex.EncodeToString(id)
	if f, err := os.Open(d.native(r.common + "/objects/" + name[:2] + "/" + name[2:])); err == nil {
		defer f.Close()
		return inflate(f)
	}

	packs, _ := os.ReadDir(d.native(r.common + "/objects/pack"))
	for _, p := range packs {
		base, isIndex := strings.CutSuffix(p.Name(), ".idx")
		if !isIndex || !d.may(r.common+"/objects/pack") {
			continue
		}
		if text := packed(d.native(r.common+"/objects/pack/"+base), id); text != "" {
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

// packed returns the text of a commit in a pack. gitformat-pack(5) describes the pack's index: a table of 256 counts,
// the sorted hashes, a checksum of four bytes for each, and the offsets.
func packed(pack string, id []byte) string {
	idx, err := os.Open(pack + ".idx") //nolint:gosec // in a folder that Disk.may allows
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

	const table = 8
	names := int64(table + 4*256)
	all := word(table + 4*255)
	from := int64(0)
	to := word(table + 4*int64(id[0]))
	if id[0] > 0 {
		from = word(table + 4*int64(id[0]-1))
	}

	name := make([]byte, 20)
	at, found := sort.Find(int(to-from), func(i int) int {
		if _, err := idx.ReadAt(name, names+20*(from+int64(i))); err != nil {
			return 1
		}
		return bytes.Compare(id, name)
	})
	if !found {
		return ""
	}
	return packedAt(pack, word(names+24*all+4*(from+int64(at))))
}

// packedAt returns the text of the commit at an offset of a pack. A header with its type and length precedes it.
func packedAt(pack string, at int64) string {
	f, err := os.Open(pack + ".pack") //nolint:gosec // in a folder that Disk.may allows
	if err != nil || at>>31 != 0 {
		return ""
	}
	defer f.Close()

	head := make([]byte, 16)
	if _, err := f.ReadAt(head, at); err != nil || head[0]>>4&7 != 1 {
		return ""
	}

	size := bytes.IndexFunc(head, func(c rune) bool { return c < 0x80 }) + 1
	return inflate(io.NewSectionReader(f, at+int64(size), commitBytesMax))
}
