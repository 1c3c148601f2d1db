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
	dirBytesMax = 1024
	madeUpHome  = "/home/u"
)

// directories says where a call runs.
type directories struct{ dir, project, home string }

func placeholderDirs(home string) directories {
	return directories{dir: home + "/project", project: home + "/project", home: home}
}

// findEffects runs the guard.
func (c *call) findEffects() {
	c.result.DryRun = !c.unreadable && guard.IsDryRun(c.declared, c.arguments)

	if c.dirs.Kind() == pci.NullKind {
		c.examineWithoutDirs("")
		return
	}

	text, _ := c.jsonOf(c.dirs) // a missing attachment is not valid
	claimed, valid := parseDirs(text)
	if !valid {
		// The sender can choose this. Without the gap, which no verifier permits, it could choose the approver too.
		c.unreadable = true
		c.examineWithoutDirs("")
		return
	}

	// A container may really work in / or /etc. But saying so must not turn the system into a project.
	c.findings = c.examine(claimed)
	if isSystemDir(claimed.project) || isSystemDir(claimed.home) {
		c.examineWithoutDirs(claimed.dir)
	}
}

// parseDirs reads data.directories. Only dir is required.
func parseDirs(text string) (claimed directories, valid bool) {
	value, err := parse(text)
	if err != nil {
		return directories{}, false
	}

	fields := pci.ReadObject(value)
	claimed.dir = fields.Text("dir", dirBytesMax)
	claimed.project = cmp.Or(fields.OptionalText("project", dirBytesMax), claimed.dir)
	claimed.home = cmp.Or(fields.OptionalText("home", dirBytesMax), madeUpHome)

	valid = fields.Done() == nil
	for _, directory := range []string{claimed.dir, claimed.project, claimed.home} {
		isPlain := mark.Clean(directory) == directory && !strings.ContainsFunc(directory, unicode.IsControl)
		valid = valid && isPlain && path.IsAbs(paths.Unix(directory))
	}
	return claimed, valid
}

var (
	systemRoots = strings.Fields("/ /c /c/users /home /users /usr /usr/local /var /var/lib")
	systemTrees = strings.Fields("/bin /boot /c/windows /dev /etc /lib /lib64 /library /private/etc /proc /sbin " +
		"/sys /system /usr/bin /usr/lib /usr/local/bin /usr/sbin /var/log /var/spool")
)

// isSystemDir reports whether a directory belongs to the operating system. Projects are common in /usr/src, /var/www
// and /var/lib/jenkins, so those do not count.
func isSystemDir(dir string) bool {
	dir = strings.ToLower(paths.Unix(dir))
	for _, tree := range systemTrees {
		if rest, found := strings.CutPrefix(dir, tree); found && (rest == "" || rest[0] == '/') {
			return true
		}
	}
	return slices.Contains(systemRoots, dir)
}

// examine returns what the call does in some directories, and notes its programs.
func (c *call) examine(at directories) (findings []guard.Finding) {
	named := guard.Call{
		Tool:     c.tool,
		Input:    c.arguments,
		Dir:      at.dir,
		Project:  at.project,
		Home:     at.home,
		Declared: c.declared,
		Budget:   &c.budget,
	}

	// A sender that has signed effects, even an empty list, knows the declarations in its code, and marks an undeclared
	// tool itself. Under a constitution without the label, the analysis stays that of 0.1.0, so that an audit confirms
	// old entries.
	_, hasLabel := c.policy.Labels[string(effect.Undeclared)]
	named.Described = !hasLabel || pci.ReadObject(c.data).Has("effects")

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

// examineWithoutDirs examines a command in a made-up project. A file tool names absolute paths, which would all lie
// outside that project. So it gets only the effects that it has even if its file is in the project.
// Relative paths begin at dir if that is a system directory. It may be "".
func (c *call) examineWithoutDirs(dir string) {
	files, isFileTool := guard.Files(c.tool, c.arguments)
	at := placeholderDirs(madeUpHome)
	if i := slices.IndexFunc(files, func(file string) bool { return path.IsAbs(paths.Unix(file)) }); i >= 0 {
		at = dirsAround(paths.Unix(files[i]))
	}

	projectIsGuess := at != placeholderDirs(at.home)
	if dir != "" && isSystemDir(dir) {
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

// dirsAround returns directories in which a file belongs to the project, unless no project could contain it.
func dirsAround(file string) directories {
	home := cmp.Or(strings.TrimSuffix(usualHome.FindString(file), "/"), madeUpHome)

	// A hidden directory, such as .ssh or .git, is not the root of a project.
	project, _, _ := strings.Cut(path.Dir(file), "/.")
	if project == "" || project == home || isSystemDir(project) {
		return placeholderDirs(home)
	}
	return directories{dir: project, project: project, home: home}
}
