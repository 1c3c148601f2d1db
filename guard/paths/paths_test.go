package paths_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
)

func TestAt(t *testing.T) {
	m := paths.New("/home/ada", "/home/ada/shop")
	for paths, want := range map[string]string{
		".  ./  ../shop  /home/ada/shop/*":                               "files project whole",
		"src/a.go  package.json  src  .env.example  certs/ca.pem":        "files project",
		"dist  node_modules/x/.env  target/debug  a.log":                 "files cache",
		".env  .env.local  .e*  apps/web/.env  server.key  secrets.json": "secret project",
		".git  .git/objects/ab":                                          "history project whole",
		".git/hooks/pre-commit  .claude/settings.json":                   "guard project whole",
		"dev.sqlite3  uploads/a.png  backup.sql":                         "data project",
		"~/*  /home/ada/.  ..":                                           "files home whole",
		"~/other/src/a.go  /mnt/disk/a  /srv/www":                        "files home whole",
		"~/.config/tool/a.toml":                                          "files home",
		"~/.ssh/id_ed25519  ~/.aws/credentials  ~/.npmrc":                "secret home whole",
		"~/.ssh/id_ed25519.pub  ~/.ssh/known_hosts":                      "files home",
		"~/Documents/a.md  ~/Desktop":                                    "personal home whole",
		"~/.bashrc":                                                      "startup home whole",
		"~/.bizra/config.yaml  ~/.ssh/authorized_keys":                   "guard home whole",
		"~/.cache/pip/x":                                                 "files cache",
		"~/.npm  ~/.cache":                                               "files cache whole",
		"/tmp/x  /var/tmp/y":                                             "files temporary",
		"/etc/hosts  /usr/bin/git  /var/lib/x":                           "files system whole",
		"/etc/shadow":                                                    "secret system whole",
		"/dev/sda":                                                       "files system whole",
		"/dev/null":                                                      "files temporary",
		`C:\Windows\System32`:                                            "files system whole",
		mark.New(mark.Unset, "X") + "/a":                                 "files unknown",
		mark.New(mark.Unset, "X") + "/.env":                              "secret unknown",
		mark.New(mark.Unset, "X") + "/node_modules":                      "files cache",
	} {
		for _, p := range strings.Split(paths, "  ") {
			at := m.At(m.Abs(p, "/home/ada/shop"))
			got := string(at.What) + " " + string(at.Where)
			if at.Whole {
				got += " whole"
			}
			if got != want {
				t.Errorf("%s: got %s, want %s", mark.Readable(p), got, want)
			}
		}
	}
}

// TestAt_ProjectInHomeDoesNotCoverHome checks that a session in the home itself does not make everything there the
// project.
func TestAt_ProjectInHomeDoesNotCoverHome(t *testing.T) {
	m := paths.New("/home/ada", "/home/ada")
	if at := m.At("/home/ada/Documents"); at.What != "personal" || at.Where != "home" {
		t.Errorf("got %+v, want personal files in the home", at)
	}
}

// TestAt_HomeInTempDirIsNotTemporary checks that a home or project in a temporary directory does not count as
// temporary.
func TestAt_HomeInTempDirIsNotTemporary(t *testing.T) {
	for home, want := range map[string]map[string]string{
		"/tmp/u1": {
			"/tmp/u1/Documents": "personal home",
			"/tmp/u1":           "files home",
			"/tmp/u1/shop/src":  "files project",
			"/tmp/x":            "files temporary",
			"/tmp":              "files system",
		},
		"/tmp": {"/tmp/x": "files temporary"},
	} {
		for p, want := range want {
			if at := paths.New(home, "/tmp/u1/shop").At(p); string(at.What)+" "+string(at.Where) != want {
				t.Errorf("home %s: %s is %+v, want %s", home, p, at, want)
			}
		}
	}
}

func TestUnix(t *testing.T) {
	for in, want := range map[string]string{
		`C:\Users\ada`: "/c/Users/ada",
		"/mnt/d/a":     "/d/a",
		"/mnt/disk":    "/mnt/disk",
		`a\b`:          "a/b",
		"":             "",
	} {
		if got := paths.Unix(in); got != want {
			t.Errorf("%s: got %s, want %s", in, got, want)
		}
	}
}

func TestGlob(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"a", "a", true},
		{"a", "ab", false},
		{"*", "", true},
		{"*.go", "a.go", true},
		{"*.go", "a.god", false},
		{"a*b*c", "a1b2c", true},
		{"a*b*c", "abbc", true},
		{"a*a", "a", false},
		{"*a*", "bab", true},
	} {
		if got := paths.Glob(c.pattern, c.name); got != c.want {
			t.Errorf("%q, %q: got %v", c.pattern, c.name, got)
		}
	}
}

func TestRoot(t *testing.T) {
	for path, want := range map[string]string{
		"/a/*/*/*":   "/a",
		"/a//*/./*/": "/a",
		"/*/*/*":     "/",
		"a/*/b/*/*":  "a/*/b",
		"/a/b":       "/a/b",
	} {
		if got := paths.Root(path); got != want {
			t.Errorf("the root of %s is %s, want %s", path, got, want)
		}
	}
}
