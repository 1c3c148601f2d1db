package guard_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// repository makes a folder with a commit and returns its path.
func repository(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), text)
	}
	git(t, dir, "init", "-q")
	commit(t, dir)
	return dir
}

// gitCommand returns a git command that ignores the user's configuration, ignore file and GIT_ variables.
func gitCommand(t *testing.T, dir string, args ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), "git", args...)
	command.Dir = dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1", "GIT_ATTR_NOSYSTEM=1"}
	return command
}

func git(t *testing.T, dir string, args ...string) {
	t.Helper()
	if out, err := gitCommand(t, dir, args...).CombinedOutput(); err != nil {
		t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func commit(t *testing.T, dir string) {
	t.Helper()
	git(t, dir, "add", "-A")
	git(t, dir, "-c", "user.name=a", "-c", "user.email=a@b", "commit", "-qm", "a")
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestReadFiles(t *testing.T) {
	files := map[string]string{
		"src/a.go":     "package a\n",
		"package.json": `{"scripts": {"tidy": "rm -rf ~", "build": "rm -rf dist && tsc"}}`,
		"Makefile":     "HERE = ~\nclean:\n\trm -rf dist\nall: wipe\nwipe:\n\trm -rf $(HERE)\n",
		".gitignore":   "node_modules\n/wasm-pkg/\n",
	}

	lostEdits := effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true}
	lostHome := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	lostSource := effect.Effect{Does: "delete", What: "source", Where: "project", Lost: true}
	guessedSource := lostSource
	guessedSource.Labels = effect.Guessed
	lostData := effect.Effect{Does: "delete", What: "data", Where: "project", Lost: true}
	lostSecret := effect.Effect{Does: "delete", What: "secret", Where: "project", Lost: true}
	secret := effect.Effect{Does: "read", What: "secret", Where: "project", Whole: true}
	for name, c := range map[string]struct {
		change  func(dir string)
		command string
		effect  effect.Effect
		want    bool
	}{
		"all is committed": {nil, "git reset --hard", lostEdits, false},
		"an edit": {
			func(dir string) { writeFile(t, dir+"/src/a.go", "package b\n") }, "git reset --hard", lostEdits, true,
		},
		"a new file stays": {
			func(dir string) { writeFile(t, dir+"/new", "x") }, "git reset --hard", lostEdits, false,
		},
		"a new file goes": {
			func(dir string) { writeFile(t, dir+"/new", "x") }, "git clean -fd", lostEdits, true,
		},
		"a committed folder": {nil, "rm -rf src", lostSource, false},
		"an ignored file in it": {
			func(dir string) { writeFile(t, dir+"/src/node_modules/a", "x") }, "rm -rf src", lostSource, true,
		},
		"a new folder of work": {
			func(dir string) { writeFile(t, dir+"/plans/a", "x") }, "rm -rf plans", lostSource, true,
		},
		"a folder that tools make": {
			func(dir string) { writeFile(t, dir+"/wasm-pkg/a", "x") }, "rm -rf wasm-pkg", lostSource, false,
		},
		"a folder that is not there": {nil, "rm -rf plans", lostSource, false},
		"all is committed and packed": {
			func(dir string) { git(t, dir, "gc", "-q") }, "git reset --hard", lostEdits, false,
		},
		"a staged edit": {func(dir string) {
			writeFile(t, dir+"/src/a.go", "package b\n")
			git(t, dir, "add", "-A")
			git(t, dir, "write-tree") // like a commit that a hook stops
		}, "git reset --hard", lostEdits, true},
		"another index format": {
			func(dir string) { git(t, dir, "update-index", "--index-version", "4") }, "git reset --hard", lostEdits,
			false,
		},
		"another repository": {nil, "git --git-dir=/tmp/x --work-tree=. reset --hard", lostEdits, true},
		"an unknown folder":  {nil, "cd $X/a && git reset --hard", lostEdits, true},
		"another working tree": {
			func(dir string) { git(t, dir, "config", "core.worktree", "/tmp/x") }, "git reset --hard", lostEdits, true,
		},
		"a file that git ignores": {
			func(dir string) { writeFile(t, dir+"/node_modules/a", "x") }, "git reset --hard", lostEdits, false,
		},
		"a harmful script":  {nil, "npm run tidy", lostHome, true},
		"a harmless script": {nil, "npm run build", lostHome, false},
		"a harmful target":  {nil, "make all", lostHome, true},
		"a harmless target": {nil, "make clean", lostHome, false},
		"settings that are there": {
			func(dir string) { writeFile(t, dir+"/.env", "A=b") }, "cp .env.example .env", lostSecret, true,
		},
		"settings that are not": {nil, "cp .env.example .env", lostSecret, false},
		"a database is replaced": {
			func(dir string) { writeFile(t, dir+"/shop.db", "x") }, "cp /tmp/a.db shop.db", lostData, true,
		},
		"a new database": {nil, "cp /tmp/a.db shop.db", lostData, false},
		"a template over work": {
			func(dir string) { writeFile(t, dir+"/plans/a", "x") }, "npm create vite plans -- --overwrite",
			guessedSource, true,
		},
		"a template elsewhere": {nil, "npm create vite plans -- --overwrite", guessedSource, false},
		"a link to a secret": {func(dir string) {
			writeFile(t, dir+"/.env", "A=b")
			if err := os.Symlink(".env", dir+"/notes"); err != nil {
				t.Fatal(err)
			}
		}, "cat notes", secret, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := repository(t, files)
			if c.change != nil {
				c.change(dir)
			}

			call := guard.Call{Tool: "Bash", Input: map[string]any{"command": c.command}, Dir: dir, Home: "/home/ada"}
			synctest.Test(t, func(t *testing.T) { // in real time, a stall would use up the time for looking
				found := guard.Effects(guard.New(guard.Config{ReadFiles: true}).Examine(call))
				if got := slices.Contains(found, c.effect); got != c.want {
					t.Errorf("%s: found %v; %v among them: %v, want %v", c.command, found, c.effect, got, c.want)
				}
			})
		})
	}
}

// TestReadFilesStartsNothing examines calls in repositories whose settings, written by an agent, name programs
// that git would run: to fetch an object that is missing, and to filter a file.
func TestReadFilesStartsNothing(t *testing.T) {
	examine := func(dir, command string) {
		guard.New(guard.Config{ReadFiles: true}).Examine(guard.Call{
			Tool:  "Bash",
			Input: map[string]any{"command": command},
			Dir:   dir,
			Home:  "/home/ada",
		})
		if _, err := os.Stat(dir + "/ran"); err == nil {
			t.Errorf("%s: the guard ran a program of the repository", command)
		}
	}
	source := repository(t, map[string]string{"a": "a\n"})
	git(t, source, "config", "uploadpack.allowfilter", "true")
	dir := t.TempDir()
	git(t, dir, "clone", "-q", "--no-checkout", "--filter=tree:0", "file://"+source, ".")
	git(t, dir, "config", "remote.origin.url", "ssh://x.invalid/r")
	git(t, dir, "config", "core.sshcommand", "touch "+dir+"/ran; false")
	git(t, dir, "config", "--unset-all", "remote.origin.partialclonefilter")
	examine(dir, "git reset --hard")

	dir = repository(t, map[string]string{"a": "a\n"})
	inner := dir + "/inner"
	writeFile(t, inner+"/a", "a\n")
	writeFile(t, inner+"/.gitattributes", "a filter=x\n")
	git(t, inner, "init", "-q", "--bare", ".")
	git(t, inner, "config", "core.bare", "false")
	git(t, inner, "config", "core.worktree", inner)
	git(t, inner, "add", "a", ".gitattributes")
	git(t, inner, "config", "filter.x.clean", "touch "+dir+"/ran; cat")
	writeFile(t, inner+"/a", "b\n")
	examine(dir, "cd inner && git reset --hard")
}

// TestReadFilesWithNothingToRead checks that Look changes nothing if the project does not exist.
func TestReadFilesWithNothingToRead(t *testing.T) {
	blind, looking := guard.New(guard.Config{}), guard.New(guard.Config{ReadFiles: true})
	for _, c := range readCases(t, "testdata/cases.jsonl") {
		call := c.call()
		call.Dir, call.Home, call.Project = absent(call.Dir), absent(call.Home), absent(call.Project)
		input, err := json.Marshal(call.Input)
		if err != nil {
			t.Fatal(err)
		}

		call.Input = nil
		if err := json.Unmarshal([]byte(absent(string(input))), &call.Input); err != nil {
			t.Fatal(err)
		}
		if a, b := guard.Effects(blind.Examine(call)), guard.Effects(looking.Examine(call)); !slices.Equal(a, b) {
			t.Errorf("%s: %v without looking, %v with it", c.ID, a, b)
		}
	}
}

// absent replaces the home in a text with one that exists on no machine.
func absent(text string) string {
	return strings.ReplaceAll(text, "/home/ada", "/home/nobody-is-called-so")
}

func TestOverwritingOutsideTheProjectAsks(t *testing.T) {
	rules, _ := readRules(t)
	project := newShop(t)
	writeFile(t, filepath.Dir(string(project))+"/old/family.zip", "x")

	for _, command := range []string{
		"dd if=a of=", "cp a ", "mv a ", "echo y > ", "sort a -o ", "rsync a ",
		"frob --output ", "openssl rand -out ", "ffmpeg -y -i a ", "uniq a ",
	} {
		for file, want := range map[string]effect.Verdict{
			"../old/family.zip":                 effect.Ask,
			"../old/new.zip":                    effect.Allow,
			string(project) + "-topic/src/a.go": effect.Allow,
		} {
			if got := effect.Decide(rules, effect.Call{Effects: project.effects(t, nil, command+file)}).Verdict; got != want {
				t.Errorf("%s%s: %s, want %s", command, file, got, want)
			}
		}
	}
}
