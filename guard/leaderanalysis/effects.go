package leaderanalysis

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	folderBytesMax = 1024
	madeUpHome     = "/home/u"
)

// folders says where a call runs.
type folders struct{ dir, project, home string }

func madeUpFolders(home string) folders {
	return folders{dir: home + "/project", project: home + "/project", home: home}
}

// findEffects runs the guard.
func (c *call) findEffects() {
	c.result.DryRun = !c.unreadable && guard.IsDryRun(c.declared, c.arguments)

	if c.folders.Kind() == pci.NullKind {
		c.examineWithoutFolders("")
		return
	}

	text, _ := c.jsonOf(c.folders) // a missing attachment is not valid
	claimed, valid := parseFolders(text)
	if !valid {
		c.findings = append(c.findings, guard.Finding{Effect: guard.UnknownCode()})
		c.examineWithoutFolders("")
		return
	}

	// A container may really work in / or /etc. But saying so must not turn the system into a project.
	c.findings = c.examine(claimed)
	if isSystemFolder(claimed.project) || isSystemFolder(claimed.home) {
		c.examineWithoutFolders(claimed.dir)
	}
}

// parseFolders reads data.folders. Only dir is required.
func parseFolders(text string) (claimed folders, valid bool) {
	value, err := parse(text)
	if err != nil {
		return folders{}, false
	}

	fields := pci.ReadObject(value)
	claimed.dir = fields.Text("dir", folderBytesMax)
	claimed.project = cmp.Or(fields.OptionalText("project", folderBytesMax), claimed.dir)
	claimed.home = cmp.Or(fields.OptionalText("home", folderBytesMax), madeUpHome)

	valid = fields.Done() == nil
	for _, folder := range []string{claimed.dir, claimed.project, claimed.home} {
		isPlain := mark.Clean(folder) == folder && !strings.ContainsFunc(folder, unicode.IsControl)
		valid = valid && isPlain && path.IsAbs(paths.Unix(folder))
	}
	return claimed, valid
}

var (
	systemRoots = strings.Fields("/ /c /c/users /home /users /usr /usr/local /var /var/lib")
	systemTrees = strings.Fields("/bin /boot /c/windows /dev /etc /lib /lib64 /library /private/etc /proc /sbin " +
		"/sys /system /usr/bin /usr/lib /usr/local/bin /usr/sbin /var/log /var/spool")
)

// isSystemFolder reports whether a directory belongs to the operating system. Projects are common in /usr/src, /var/www
// and /var/lib/jenkins, so those do not count.
func isSystemFolder(folder string) bool {
	folder = strings.ToLower(paths.Unix(folder))
	for _, tree := range systemTrees {
		if rest, found := strings.CutPrefix(folder, tree); found && (rest == "" || rest[0] == '/') {
			return true
		}
	}
	return slices.Contains(systemRoots, folder)
}

// examine returns what the call does in some directories, and notes its programs.
func (c *call) examine(at folders) (findings []guard.Finding) {
	named := guard.Call{
		Tool:     c.tool,
		Input:    c.arguments,
		Dir:      at.dir,
		Project:  at.project,
		Home:     at.home,
		Declared: c.declared,
		Budget:   &c.budget,
	}

	for _, reading := range named.WithShell() {
		trace := c.guard.Trace(reading)
		findings = append(findings, trace.Findings...)
		c.programs = append(c.programs, trace.Programs...)
		c.unknownPrograms = c.unknownPrograms || !trace.Complete
		if trace.UnseenStatements && c.result.Gap == "" {
			c.result.Gap = outcome.GapDisk
		}
	}
	return findings
}

// examineWithoutFolders examines a command in a made-up project. A file tool names absolute paths, which would all lie
// outside that project. So it gets only the effects that it has even if its file is in the project.
// Relative paths begin at dir if that is a system directory. It may be "".
func (c *call) examineWithoutFolders(dir string) {
	files, isFileTool := guard.Files(c.tool, c.arguments)
	at := madeUpFolders(madeUpHome)
	if i := slices.IndexFunc(files, func(file string) bool { return path.IsAbs(paths.Unix(file)) }); i >= 0 {
		at = foldersAround(paths.Unix(files[i]))
	}

	projectIsGuess := at != madeUpFolders(at.home)
	if dir != "" && isSystemFolder(dir) {
		at.dir = dir
	}

	for _, finding := range c.examine(at) {
		if finding.What == effect.Files && len(files) > 0 {
			isFileTool = true
		}
		if finding.What == effect.Files && finding.Where == effect.InProject && projectIsGuess {
			finding.Where = effect.UnknownPlace
		}
		c.findings = append(c.findings, finding)
	}

	if isFileTool && c.result.Gap == "" {
		c.result.Gap = outcome.GapDirectories
	}
}

// usualHome matches a home directory of Linux, macOS or Windows at the start of a path.
var usualHome = regexp.MustCompile(`^/(root|(home|(c/)?Users)/[^/]+)(/|$)`)

// foldersAround returns directories in which a file belongs to the project, unless no project could contain it.
func foldersAround(file string) folders {
	home := cmp.Or(strings.TrimSuffix(usualHome.FindString(file), "/"), madeUpHome)

	// A hidden directory, such as .ssh or .git, is not the root of a project.
	project, _, _ := strings.Cut(path.Dir(file), "/.")
	if project == "" || project == home || isSystemFolder(project) {
		return madeUpFolders(home)
	}
	return folders{dir: project, project: project, home: home}
}
