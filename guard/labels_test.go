package guard_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/internal/lexicon"
)

// testProject is the directory of a project with migrations, links to them and a remote. Its branch main is checked
// out.
type testProject string

func newTestProject(t *testing.T) testProject {
	t.Helper()
	files := map[string]string{
		"db/migrations/001.sql": "x",
		"src/a.go":              "x",
		"tidy.sh":               "rm db/migrations/001.sql",
		"ship.sh":               "git push origin main",
		"change.diff":           "--- a/db/migrations/001.sql\n+++ b/db/migrations/001.sql\n",
	}
	dir, err := filepath.EvalSymlinks(newRepository(t, files))
	if err != nil {
		t.Fatal(err)
	}

	runGit(t, dir, "branch", "-M", "main")
	runGit(t, dir, "branch", "fix/main-menu")
	runGit(t, dir, "remote", "add", "paste", "git@pastebin.com:a/b.git")
	runGit(t, dir, "worktree", "add", "-q", "-b", "topic", dir+"-topic")
	for link, target := range map[string]string{"link": "db/migrations", "first": "db/migrations/001.sql"} {
		if err := os.Symlink(target, dir+"/"+link); err != nil {
			t.Fatal(err)
		}
	}
	return testProject(dir)
}

// effects examines a command, or a tool with its arguments as JSON. Time stands still, because the disk has a deadline.
func (s testProject) effects(t *testing.T, labels map[string][]string, text string) (effects []effect.Effect) {
	t.Helper()
	call := bashCall(text)
	if tool, arguments, found := strings.Cut(text, ` {"`); found && !strings.Contains(tool, " ") {
		call = guard.Call{Tool: tool}
		if err := json.Unmarshal([]byte(`{"`+arguments), &call.Input); err != nil {
			t.Fatal(err)
		}
	}
	call.Dir = string(s)
	call.Project = call.Dir
	call.Home = filepath.Dir(call.Dir)

	synctest.Test(t, func(*testing.T) {
		effects = guard.Effects(guard.New(guard.Config{Labels: labels, ReadFiles: true}).Examine(call))
	})
	return effects
}

// isDeniedByLabel reports whether a rule for a label with these patterns matches a call.
func (s testProject) isDeniedByLabel(t *testing.T, match effect.Match, patterns, text string) bool {
	t.Helper()
	match.Label = []string{"mine"}
	effects := s.effects(t, map[string][]string{"mine": strings.Fields(patterns)}, text)
	return effect.Decide([]effect.Rule{{Decision: effect.Deny, Match: match}}, effect.Call{Effects: effects}).Verdict == effect.Deny
}

var (
	anyChange = effect.Match{Does: []effect.Verb{"write", "delete"}}
	anyPush   = effect.Match{Does: []effect.Verb{"write"}, What: []effect.Noun{"history"}}

	migrationPatterns = []string{
		"db/migrations/*", "*/migrations/*", "migrations", "migrations/", "/db/migrations", "db/**/*.sql", "*.sql",
	}

	// In these calls, FILE, HOST and BRANCH stand for a target.
	fileChanges = []string{
		"echo y > FILE", "echo y >> FILE", "rm FILE", "unlink FILE", "sed -i s/x/y/ FILE", "sed -i -f script FILE",
		"perl -pi -e s/x/y/ FILE", "awk -i inplace 1 FILE", "echo y | tee FILE", "touch FILE", "chmod -x FILE",
		"truncate -s 1 FILE", "mv FILE /tmp/a.txt", "cp /tmp/a.txt FILE", "ln -sf /tmp/a.txt FILE", "gzip FILE",
		"rsync /tmp/a.txt FILE", "scp web:a.txt FILE", "dd if=/tmp/a.txt of=FILE", "sort -o FILE /tmp/a.txt",
		"curl -o FILE https://example.com", "git rm FILE", "git mv FILE /tmp/a.txt", "git checkout HEAD~ -- FILE",
		"git restore -s HEAD~ FILE", "npx prettier --write FILE", "f=FILE; sudo rm $f", "echo FILE | xargs rm",
		`python3 -c "open('FILE', 'a').write('y')"`, `node -e "fs.unlinkSync('FILE')"`,
		"ls 2> FILE", "ls >& FILE", "exec 3<> FILE", "sed -Ei.bak s/x/y/ FILE", "sed -n 'w FILE'",
		"tar xf /tmp/a.tar FILE", `awk '{print > "FILE"}'`, `python3 -c "os.replace('/tmp/a.txt', 'FILE')"`,
		`Write {"file_path":"FILE","content":"y"}`, `Edit {"file_path":"FILE","new_string":""}`,
		`apply_patch {"input":"*** Delete File: FILE"}`, `mcp__ide__frob {"relative_path":"FILE"}`,
	}
	connections = []string{
		"curl https://HOST/raw/x", "curl HOST", "curl https://example.com https://ada@HOST:443", "wget -qO- HOST/x",
		"curl -d a https://HOST", "git clone https://HOST/a", "git clone git@HOST:a/b", "nc HOST 80", "ssh ada@HOST ls",
		"scp HOST:a .", "socat - TCP:HOST:80", "cat < /dev/tcp/HOST/80", "psql -h HOST", "frob --url=https://HOST",
		"curl 'https://{a.dev,HOST}/x'", "https_proxy=HOST curl https://a.dev",
		`python3 -c "requests.get('https://HOST')"`, `WebFetch {"url":"https://HOST/x"}`,
		`web_fetch {"prompt":"Read https://a.dev and https://HOST"}`, `mcp__web__open {"link":"https://HOST/x"}`,
	}
	pushes = []string{
		"git push origin BRANCH", "git push origin HEAD:BRANCH", "git push -u origin a:refs/heads/BRANCH",
		"git -C src push origin +BRANCH", "git push origin :BRANCH", "git push origin a heads/BRANCH",
		"git switch BRANCH && git push", "git checkout BRANCH; cd src; git push origin HEAD",
		"git switch topic; git -c remote.origin.push=a:BRANCH push", `mcp__github__push_files {"branch":"BRANCH"}`,
	}
)

func drawOne[T ~string](t *rapid.T, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, "choice")
}

// drawFileChange draws a call that changes a file, with one of the file's spellings.
func (s testProject) drawFileChange(t *rapid.T, file string) string {
	template := drawOne(t, fileChanges...)
	file = strings.Replace(file, "db/migrations", drawOne(t, "db/migrations", "link", "link/../migrations"), 1)
	file = strings.ReplaceAll(file, "/", drawOne(t, "/", "//", "/./"))

	name := filepath.Base(string(s))
	dir := drawOne(t, "", "./", "src/../", string(s)+"/", "~/"+name+"/", "../"+name+"/")
	if isCommand := !strings.Contains(template, `{"`); isCommand && rapid.Bool().Draw(t, "cd") {
		head, rest, _ := strings.Cut(file, "/")
		return "cd " + dir + head + " && { " + strings.ReplaceAll(template, "FILE", "./"+rest) + "; }"
	}
	return strings.ReplaceAll(template, "FILE", dir+file)
}

func TestLabels_MatchEverySpellingOfTarget(t *testing.T) {
	project := newTestProject(t)
	rapid.Check(t, func(rt *rapid.T) {
		check := func(match effect.Match, patterns, call string, want bool) {
			if got := project.isDeniedByLabel(t, match, patterns, call); got != want {
				rt.Fatalf("the rule for %s stops %s: %t, want %t", patterns, call, got, want)
			}
		}

		pattern := drawOne(rt, migrationPatterns...)
		check(anyChange, pattern, project.drawFileChange(rt, "db/migrations/001.sql"), true)
		check(anyChange, pattern, project.drawFileChange(rt, "src/a.go"), false)

		connection := drawOne(rt, connections...)
		same := drawOne(rt, "pastebin.com", "PasteBin.COM", "pastebin.com.", "www.pastebin.com", "pastebin%2ecom",
			"203.0.113.7", "3405803783", "0xcb.0.0161.7")
		other := drawOne(rt, "notpastebin.com", "pastebin.com.example.org", "203.0.113.70")
		check(effect.Match{}, "pastebin.com 203.0.113.7", strings.ReplaceAll(connection, "HOST", same), true)
		check(effect.Match{}, "pastebin.com 203.0.113.7", strings.ReplaceAll(connection, "HOST", other), false)

		push := drawOne(rt, pushes...)
		check(anyPush, "main release/*", strings.ReplaceAll(push, "BRANCH", drawOne(rt, "main", "release/1")), true)
		check(anyPush, "main release/*", strings.ReplaceAll(push, "BRANCH", "fix/main-menu"), false)
	})
}

func TestLabels_AddingLabelOrRuleNeverWeakens(t *testing.T) {
	project := newTestProject(t)
	base, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	patterns := append([]string{"db-*", "billing*", "*", "main", "!*.sql", "!db-prod"}, migrationPatterns...)
	targets := strings.NewReplacer("FILE", "db/migrations/001.sql", "HOST", "db-prod", "BRANCH", "main")
	tightened := 0

	rapid.Check(t, func(rt *rapid.T) {
		calls := []string{
			drawOne(rt, "rsync -a package.json db-prod:/srv", "ssh billing-prod systemctl restart nginx", "rm db-prod.db"),
			targets.Replace(drawOne(rt, slices.Concat(fileChanges, connections, pushes)...)),
		}
		call := drawOne(rt, calls...)
		labels := maps.Clone(base.Labels)
		rules := slices.Clone(base.Rules)
		before := effect.Decide(rules, effect.Call{Effects: project.effects(t, labels, call)}).Verdict

		for step := range 6 {
			if rapid.Bool().Draw(rt, "adds a label") {
				labels[fmt.Sprint(drawOne(rt, "a", "z"), step)] = []string{drawOne(rt, patterns...), drawOne(rt, patterns...)}
			} else {
				rules = slices.Insert(rules, 0, effect.Rule{
					Decision: effect.Verdict(drawOne(rt, "ask", "deny")),
					Match: effect.Match{
						Does:  []effect.Verb{drawOne(rt, effect.Verbs()...), "write"},
						Label: []string{drawOne(rt, slices.Sorted(maps.Keys(labels))...)},
					},
				})
			}

			after := effect.Decide(rules, effect.Call{Effects: project.effects(t, labels, call)}).Verdict
			if before.Stricter(after) {
				rt.Fatalf("%s: %s became %s with the labels %v", call, before, after, labels)
			}
			if after != before {
				tightened++
			}
			before = after
		}
	})

	if tightened == 0 {
		t.Error("no added label or rule changed a decision")
	}
}

func TestLabels_MatchIndirectTargets(t *testing.T) {
	project := newTestProject(t)
	for _, c := range []struct {
		match            effect.Match
		patterns         []string
		stopped, allowed []string
	}{
		{
			anyChange, migrationPatterns,
			[]string{
				"rm -r db/migrations", "rm -r db", "rm -r d*", "mv db old", "rm d?/mig*/*", "rm */*/*.sql",
				"find . -name '001*' -delete", "find db -type f | xargs rm", "find . -mtime +1 -exec rm {} +",
				"cp /tmp/2.sql db/migrations", "rsync -a /tmp/new/ db", "chmod -R 700 db", "git rm '*.sql'",
				"echo y > first", "sh tidy.sh",
				"git apply change.diff", "patch -p1 < change.diff", "ln -s db new; rm new/migrations/001.sql",
				`rm "$ROOT"/db/migrations/001.sql`, "rm " + string(project) + "-topic/db/migrations/001.sql",
				"docker run -v $PWD:/app alpine rm /app/db/migrations/001.sql", "rm DB/Migrations/001.SQL",
				"cd db; cd /tmp; cd -; rm -r migrations", "pushd db; pushd /tmp; popd; rm -r migrations",
				"env -C db rm -r migrations", "sudo -D db rm -r migrations", "git checkout -- 'd*.sql'",
				"ln -s ../db src/new; rm src/new/migrations/001.sql", "grep -rl x db | xargs sed -i s/x/y/",
				`python3 -c "os.chdir('db'); os.remove('migrations/001.sql')"`,
			},
			[]string{
				"cat db/migrations/001.sql", "ls db/migrations", "cp db/migrations/001.sql /tmp/a.txt", "rm -r src",
				"rm first", "find . -name '*.pyc' -delete", "cp tidy.sh db", "cp /tmp/a.txt .", "git add db/migrations",
				"git commit -m migrations", "git checkout -b migrations", "echo db/migrations/001.sql > notes.txt",
				"grep -rl --include='*.go' x . | xargs sed -i s/x/y/",
			},
		},
		{
			anyPush,
			[]string{"main"},
			[]string{
				"git push", "git push origin @", "git switch topic; git push --all", "sh ship.sh",
				"false && git switch topic; git push", "git switch none; git push", "git push --push-option a origin",
			},
			[]string{"git push origin main:topic", "git switch -c a && git push", "git push --tags", "git pull"},
		},
		{
			effect.Match{},
			[]string{"pastebin.com", "pastebin.com/a/*", "https://pastebin.com/a"},
			[]string{"git fetch paste", "git push paste", "curl pastebin.com/x/../a/b"},
			[]string{"git push", "echo https://pastebin.com/a/b", "curl https://example.com/pastebin.com/a/b"},
		},
		{
			effect.Match{Does: []effect.Verb{"read"}},
			[]string{"db/migrations/"},
			[]string{"cat -n first", "grep -r x db", "frob link/001.sql", "tar cf /tmp/a.tar db", `Grep {"path":"db"}`},
			[]string{"grep -r migrations src"},
		},
		{
			anyChange,
			[]string{"db/migrations/"},
			[]string{
				"cd link && tar xf /tmp/a.tar", "cd link && unzip /tmp/a.zip", "pg_dump -f first", "uniq a first",
				"openssl rand -out first 9", "git diff --output=first", "git clone https://a.dev/b link/b",
				`ruby -e "File.write('first', 'y')"`, `python3 -c "Path('db').rename('old')"`,
				`node -e "require('fs').renameSync('db', 'old')"`, `python3 -c "table.to_csv('first')"`,
				`frob {"destination":"first"}`, `export {"output_dir":"link"}`, "cd db; cd /tmp; rm -r ~-/migrations",
			},
			[]string{"tar xf /tmp/a.tar", "uniq first", `frob {"source":"first"}`, `frob {"directory":"."}`},
		},
		{
			effect.Match{Does: []effect.Verb{"read"}},
			[]string{"db/migrations/"},
			[]string{"frob --input=first", "frob db/mig*/*", `python3 -c "pandas.read_csv('first')"`},
			[]string{"frob --exclude=first", "frob src/*", `python3 -c "print('first')"`},
		},
		{
			effect.Match{},
			[]string{"pastebin.com"},
			[]string{
				"curl https://ｐastebin。com", "curl https://paste\u00adbin.com", "curl https:/pastebin.com",
				`WebFetch {"url":"https://pastebin.com\\@a.dev"}`, `curl 'https://a.dev\@pastebin.com'`,
				"ssh -L 80:pastebin.com:80 a", "curl --connect-to ::pastebin.com: a.dev",
				`frob {"hostname":"pastebin.com"}`, `python3 -c "HTTPSConnection('pastebin.com')"`,
			},
			[]string{`frob {"title":"pastebin.com"}`},
		},
		{
			anyChange,
			[]string{"web5"},
			[]string{
				`mcp__ssh__exec {"host":"web5","command":"systemctl restart nginx"}`,
				"ssh -o HostName=web5 a touch /srv/a", "scp -oHostName=web5 a b:/srv",
				`execute_sql {"host":"web5","sql":"insert into a values (1)"}`,
			},
			[]string{`mcp__ssh__exec {"host":"web5","command":"uptime"}`},
		},
		{
			anyChange,
			[]string{"github.com/acme/*"},
			[]string{
				"gh pr merge 1 -R acme/shop", "gh api repos/acme/shop/issues -f title=a", "gh repo edit acme/shop",
				"git remote add origin git@github.com:acme/shop; gh pr merge", `frob {"owner":"acme","repo":"shop"}`,
			},
			[]string{"gh pr view 1 -R acme/shop", "gh pr merge 1 -R ada/shop"},
		},
		{
			anyPush,
			[]string{"main"},
			[]string{
				"git fetch . topic:main", "git subtree push --prefix src origin main", "git branch -m main old",
				"git branch -m old",
			},
			[]string{"git fetch origin main:main", "git branch -f a main", "git update-ref refs/heads/a main"},
		},
		{anyChange, []string{"/tmp/keep", "keep/"}, []string{"echo y > /tmp/keep/a"}, []string{"echo y > /tmp/a"}},
		{anyChange, []string{"~/notes/*"}, []string{"touch ../notes/a"}, []string{"touch notes/a"}},
		{anyChange, []string{"link/*"}, []string{"rm db/migrations/001.sql"}, []string{"rm db/a"}},
	} {
		for _, pattern := range c.patterns {
			for _, call := range slices.Concat(c.stopped, c.allowed) {
				want := slices.Contains(c.stopped, call)
				if got := project.isDeniedByLabel(t, c.match, pattern, call); got != want {
					t.Errorf("the rule for %s stops %s: %t, want %t", pattern, call, got, want)
				}
			}
		}
	}
}

func TestLabels_PatternsMatchLikeGitignore(t *testing.T) {
	project := newTestProject(t)
	files := strings.Fields("x.sql a/x.sql a/b/x.sql b/a/x.sql a/b/c/y.md a/y.md a/z.md b/a ab/1.txt a/.x {a,b}")

	for _, patterns := range []string{
		"a", "a/", "/a", "a/*", "a/**", "a/*.sql", "a/**/*.sql", "**/b", "**/a/x.sql", "*.sql", "/*.sql", "a/b", "a?/",
		"[0-9].txt", "a/[!x]*", "{a,b}", "*.md !a/y.md", "a/*.* !*.md a/z.md",
	} {
		writeFile(t, string(project)+"/.gitignore", strings.ReplaceAll(patterns, " ", "\n"))
		check := gitCommand(t, string(project), append([]string{"check-ignore"}, files...)...)
		ignored, err := check.Output()
		if err != nil {
			t.Fatalf("git ignores nothing for %s: %v", patterns, err)
		}

		for _, file := range files {
			want := slices.Contains(strings.Fields(string(ignored)), file)
			if patterns == "a" && file == "{a,b}" {
				want = true // a plain word also matches a word in a name
			}
			if got := project.isDeniedByLabel(t, anyChange, patterns, "touch '"+file+"'"); got != want {
				t.Errorf("%s matches %s: %t, want %t", patterns, file, got, want)
			}
		}
	}
}

func TestLabels_LimitsHideNoLabel(t *testing.T) {
	project := newTestProject(t)

	labels := map[string][]string{}
	for i := range constitution.LabelsMax {
		labels[fmt.Sprint("l", i)] = []string{fmt.Sprint("f", i)}
	}
	files := repeatNumbered("f%d ", constitution.LabelsMax)
	effects := project.effects(t, labels, "rm "+files+"; cat "+files)
	if len(effects) != 2 {
		t.Fatalf("64 labeled effects became %v, want two", effects)
	}
	if got := effects[1].Labels.Names(); len(got) != len(labels) {
		t.Errorf("the merged effect has the labels %v, want all %d", got, len(labels))
	}

	if !project.isDeniedByLabel(t, anyChange, "db/migrations/", "cat "+repeatNumbered("a%d ", 600)+"; touch first") {
		t.Error("a link after 600 other files has no label, want that of its target")
	}

	patterns := repeatNumbered("p%d ", 2000)
	if !project.isDeniedByLabel(t, anyChange, patterns, "touch "+strings.Repeat("a", 40_000)) {
		t.Error("a path that is too costly to match has no label, want all")
	}

	for _, url := range []string{
		"https://{" + strings.Repeat("a", 600) + ",db}.example.com", "https://{a,d}{a,b}.example.com",
	} {
		effects = project.effects(t, map[string][]string{"db": {"db.example.com"}}, "curl '"+url+"'")
		if !slices.ContainsFunc(effects, func(e effect.Effect) bool { return e.Labels == "db" }) {
			t.Errorf("%.40s has the effects %v, want the label of a host in its lists", url, effects)
		}
	}

	for limit, command := range map[string]string{
		"number": "touch " + strings.Repeat("a ", 20_001) + "f1",
		"hosts":  `run_on {"cmd":"ssh a touch b; ssh c touch d","hosts":[` + strings.Repeat(`"a",`, 10_001) + `"b"]}`,
		"bytes":  "cd " + strings.Repeat("a", 4096) + "; touch " + strings.Repeat("a ", 1024) + "f1",
	} {
		effects = project.effects(t, labels, command)
		if !slices.Contains(effects, effect.Effect{Does: "run", What: "code", Where: "unknown", Whole: true}) {
			t.Errorf("beyond the limit on the %s of targets, the effects are %v, want unknown code", limit, effects)
		}
	}
}

// TestLabels_MatchAffectedHosts checks that patterns match hosts wherever a command names them, and only if the effect
// is there.
func TestLabels_MatchAffectedHosts(t *testing.T) {
	g := guard.New(guard.Config{
		Labels: map[string][]string{"production": {"*.prod.example.com", "db-prod*", "/srv/shop/*"}},
	})
	for command, want := range map[string]string{
		"psql -h db-prod1 -c 'drop table x'":                                  "production",
		"PGHOST=db-prod1 psql -c 'drop table x'":                              "production",
		"mysql -hdb-prod1 -e 'drop table x'":                                  "production",
		"psql postgres://u@db-prod1:5432/x -c 'drop table x'":                 "production",
		"psql 'host=db-prod1 dbname=x' -c 'drop table x'":                     "production",
		"DATABASE_URL=postgres://db-prod1/x npx prisma migrate reset --force": "production",
		"kubectl --context db-prod1 delete ns x":                              "production",
		"kubectl --context db-prod1 exec pod -- rm -rf /var/lib/x":            "production",
		"ssh web.prod.example.com rm -rf /srv/x":                              "production",
		"ssh root@web.prod.example.com 'cd /srv && rm -rf x'":                 "production",
		"curl -X DELETE https://api.prod.example.com/users/1":                 "production",
		"rm -rf /srv/shop/images":                                             "production",
		"psql -h db-test1 -c 'drop table x'":                                  "",
		"ssh web.prod.example.org rm -rf /srv/x":                              "",
		"rsync -a --delete web.prod.example.com:/srv/x ./copy":                "", // only the copy changes
		"pg_dump -h db-prod1 x | psql -h db2 -c 'drop table x'":               "",
	} {
		found := g.Examine(bashCall(command))
		if len(found) == 0 {
			t.Errorf("%s has no effects, want a deletion", command)
			continue
		}
		if found[0].Does != "delete" {
			t.Errorf("%s has the effects %v, want a deletion first", command, found)
		}
		if got := string(found[0].Labels); got != want {
			t.Errorf("%s has the label %q, want %q", command, got, want)
		}
	}
}

// TestLabels_ReportRemoteChangesButNotReads checks that changes which need no rule of their own are reported on
// machines with a label, and reading never is.
func TestLabels_ReportRemoteChangesButNotReads(t *testing.T) {
	g := guard.New(guard.Config{Labels: map[string][]string{"production": {"web5", "orders-db*"}}})
	for _, command := range []string{
		"ssh web5 systemctl restart nginx", "ssh root@web5 'cd /srv && git pull'", "ssh web5 sudo apt-get upgrade",
		"ssh web5 ./deploy.sh", "ssh web5 mkdir /srv/a", "ssh web5 < deploy.sh",
		"docker -H ssh://web5 rm -f shop", "docker -H tcp://web5:2376 restart shop",
		"DOCKER_HOST=ssh://web5 docker rm -f shop", "docker --context web5 stop shop",
		"export DOCKER_HOST=ssh://web5; docker compose up -d", "docker -H ssh://web5 exec shop rm -rf /data",
		"docker -H ssh://web5 exec shop kill 1",
		"rsync -a x web5:/srv/", "scp x web5:/srv/", "scp x root@web5:", "psql -h orders-db1 -f migrate.sql",
		"mysql -h orders-db1 x < dump.sql",
		"psql -h orders-db1 -c 'insert into a values (1)'", "redis-cli -h orders-db1 set a b",
		"redis-cli -h orders-db1 flushall",
		"mongosh 'mongodb://orders-db1/x' --eval 'db.users.deleteOne({a:1})'",
		"kubectl --context web5 scale deploy/a --replicas=3", "kubectl --context web5 apply -f a.yaml",
		"curl -X DELETE https://web5/users/1", "curl -d a=1 https://web5/users",
		"ansible web5 -m service -a 'name=nginx state=restarted'",
		"ansible-playbook -l web5 site.yml", "terraform apply -var-file=web5.tfvars",
		"aws --profile web5 ec2 stop-instances --instance-ids i-1", "AWS_PROFILE=web5 aws s3 cp a s3://b/a",
		"sshpass -p x ssh web5 systemctl restart nginx", "sshpass -f pw scp x web5:/srv/",
		"sshpass -e rsync -a x web5:/srv/", "ssh -S sock -E log web5 mkdir a", "ssh-copy-id root@web5",
		"pdsh -w web5 systemctl restart nginx", "parallel-ssh -H web5 -i mkdir a", "clush -w web5 mkdir a",
		"systemctl -H web5 restart nginx",
		"sftp web5 <<< 'put x'", "echo 'rm x' | sftp -b - root@web5", "sftp -b batch.txt web5",
		"lftp -e 'cd a; put x' web5", "curl -T x sftp://web5/a",
		"rsync -a x web5:/srv/ --exclude tmp", "rsync -a x rsync://web5/a", "git push web5:/srv/a.git main",
		"git push ssh://git@web5/a.git",
		"pg_restore -h orders-db1 -d x a.dump", "mongorestore --host orders-db1 dump",
		"mongoimport --uri mongodb://orders-db1/x a.json", "mysqlimport -h orders-db1 x a.txt",
		"mysqladmin -h orders-db1 shutdown", "mariadb-admin -h orders-db1 flush-hosts", "createdb -h orders-db1 x",
		"dropuser -h orders-db1 ada", "export PGSERVICE=orders-db1; reindexdb x",
		"docker -H web5 run -d nginx", "docker -H=web5 kill shop", "docker --host=ssh://web5 pull nginx",
		"docker -H web5 compose down", "docker -H web5 system prune -f", "docker -H web5 cp a shop:/a",
		"docker -l debug --tlscacert ca.pem -H web5 stop shop", "docker -H web5 pause shop",
		"docker -H web5 stop search", "docker -H web5 restart events", "export DOCKER_CONTEXT=web5; docker stop shop",
		"podman --url ssh://web5 stop shop",
		"podman --connection web5 stop shop", "export CONTAINER_HOST=ssh://web5; podman stop shop",
	} {
		found := g.Examine(bashCall(command))
		if !slices.ContainsFunc(found, func(f guard.Finding) bool {
			return f.Labels.Without(effect.Guessed) == "production" && (f.Does == "write" || f.Does == "delete")
		}) {
			t.Errorf("%s has the effects %v, want a change of production", command, found)
		}
	}

	for _, command := range []string{
		"ssh web5 systemctl status nginx", "ssh web5 systemctl is-active nginx",
		"ssh web5 'tail -f /var/log/update.log | grep delete'", "ssh web5 journalctl -u nginx", "ssh web5 uptime",
		"ssh web5 sudo docker ps", "ssh web5 git log", "docker -H ssh://web5 ps", "docker --context web5 logs shop",
		"docker -H ssh://web5 exec shop ls", "rsync -a web5:/srv/ x",
		"scp web5:/srv/a .", "psql -h orders-db1 -c 'select 1'", "redis-cli -h orders-db1 get a",
		"mongosh 'mongodb://orders-db1/x' --eval 'db.users.findOne()'",
		"kubectl --context web5 get pods", "kubectl config use-context web5", "curl https://web5/users",
		"terraform plan -var-file=web5.tfvars", "aws --profile web5 s3 ls",
		"aws --profile web5 s3 cp s3://b/a .", "ansible web5 -m ping", "docker run --name web5 nginx",
		"ssh web6 systemctl restart nginx", "psql -h test-db1 -f migrate.sql",
		"sshpass -p x ssh web5 uptime", "sshpass -p x scp web5:/srv/a .", "pdsh -w web5 uptime",
		"systemctl -H web5 status nginx", "sftp web5:/srv/a .", "sftp web5 <<< 'get x'",
		"lftp -e 'mirror a' web5", "git fetch web5:/srv/a.git", "git push origin web5:topic",
		"git push -n web5:/srv/a.git", "pg_restore -l web5.dump", "pg_dump -h orders-db1 x",
		"mysqladmin -h orders-db1 status", "docker -H web5 compose -f a.yaml ps", "docker -H web5 image ls",
		"docker -H web5 stats", "docker -H web5 cp shop:/a .",
	} {
		found := g.Examine(bashCall(command))
		if slices.ContainsFunc(found, func(f guard.Finding) bool {
			return f.Labels == "production" && (f.Does == "write" || f.Does == "delete")
		}) {
			t.Errorf("%s has the effects %v, want no change of production", command, found)
		}
	}
}

func TestLabels_DefaultProductionMatchesLexicon(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	got := slices.Sorted(slices.Values(c.Labels["production"]))
	if want := slices.Sorted(slices.Values(lexicon.List("production"))); !slices.Equal(got, want) {
		t.Errorf("the label has the patterns %v, want %v", got, want)
	}
}
