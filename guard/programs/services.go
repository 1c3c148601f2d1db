package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
	"github.com/bizra/bizra/guard/shell"
)

var containerOptions = strings.Fields(`-e --env -u --user -w --workdir --name -v --volume --mount -p --publish --network --entrypoint --env-file --platform -m --memory --cpus -l
		--label --index --add-host --gpus --shm-size --restart --ulimit --cap-add --security-opt --hostname -h --tmpfs --device --ipc --pid --pull
		--cidfile`)

// container handles docker, podman and docker-compose.
func container(s *shell.Shell, args []string, in string) string {
	rest := behind(args[1:], 0, dockerOptions...)
	if host := dockerHost(s, args[1:]); host != "" { // for the labels of what runs inside
		s = s.Sub()
		s.Set("DOCKER_HOST", host)
	}

	composed := strings.HasSuffix(args[0], "compose")
	if match.In(first(rest), "compose", "container") {
		composed = rest[0] == "compose"
		rest = behind(rest[1:], 0, dockerOptions...)
	}

	verb := first(rest)
	switch {
	case verb == "exec" || verb == "run" && composed: // the volumes of a compose service are defined in a file
		inner := behind(rest[1:], 1, containerOptions...)
		return enter(s, last(rest[:len(rest)-len(inner)]), dockerHost(s, args[1:]) == "").Command(inner, in)
	case verb == "run":
		return runContainer(s, rest[1:], in)
	case verb == "inspect":
		if text := strings.Join(args, " "); strings.Contains(text+s.Said, ".Config.Env") && !strings.Contains(text, "len") {
			return mark.New(mark.Secrets, mark.Origin(effect.UnknownPlace, "environment of a container"))
		}
	case verb == "rm" && has(rest, "-v|--volumes") && mark.Has(strings.Join(rest, " "), mark.Unknown, mark.Unset):
		report(s, effect.Delete, effect.Data, effect.Local, true, "all containers")
	case (verb == "kill" || verb == "rm" && has(rest, "-f|--force")) && mark.Has(strings.Join(rest, " "), mark.Unknown): // all running containers
		report(s, effect.Delete, effect.Service, effect.Local, false, "all containers")
	case verb == "rm" && slices.ContainsFunc(operands(rest[1:]), ofDatabase): // its data may be in an unnamed volume
		report(s, effect.Delete, effect.Data, effect.Local, false, strings.Join(rest, " "))
	case verb == "ps" || verb == "volume" && len(rest) > 1 && rest[1] == "ls":
		if has(rest, "-f|--filter") {
			return mark.New(mark.Some, "")
		}
		return unknown
	}

	if verb == "push" {
		for file := range s.Files { // secrets that may be in the image
			if s.Map.At(file).What == effect.Secret {
				report(s, effect.Send, effect.Secret, effect.Remote, true, file)
			}
		}
	}

	return described(s, args[0], args[1:], in)
}

// enter returns a shell in a container or on a machine. local means that it runs on the machine of s, whose labels it
// keeps.
func enter(s *shell.Shell, name string, local bool) *shell.Shell {
	t := s.Sub()
	t.Remote, t.Near, t.Dir = true, local && !s.Far(), "/srv"
	t.Set("options", s.Get("options"), name)
	return t
}

// arrives examines files that are copied to host:path. They may replace settings, keys or a database there.
func arrives(s *shell.Shell, from []string, to string) {
	host, file, ok := strings.Cut(to, ":")
	if !ok || strings.Contains(host, "/") || trying(host) || isLocal(host) {
		return
	}

	t := enter(s, host, false)
	t.Dir = s.Home()
	for _, p := range from {
		target := file
		if file == "" || strings.HasSuffix(file, "/") {
			target += path.Base(p)
		}
		t.TouchFile(effect.Write, target, true)
		if at := t.At(target); match.In(at.What, effect.Secret, effect.Guard, place.Startup) || strings.HasPrefix(target, "/etc/") || at.What == effect.Data && match.Contains(path.Ext(target), "db", "sqlite") {
			report(t, effect.Write, effect.Service, effect.Remote, true, to)
		}
	}
}

func ofDatabase(container string) bool {
	return !trying(container) && match.Any(act.Words(container), "db", "database", "postgres", "postgresql", "mysql", "mariadb", "mongo", "mongodb")
}

// images maps images that contain a single tool to the tool.
var images = map[string]string{
	"aws-cli":   "aws",
	"kubectl":   "kubectl",
	"terraform": "terraform",
	"opentofu":  "tofu",
	"helm":      "helm",
	"azure-cli": "az",
	"doctl":     "doctl",
	"flyctl":    "flyctl",
	"rclone":    "rclone",
	"restic":    "restic",
	"flyway":    "flyway",
	"liquibase": "liquibase",
	"migrate":   "migrate",
	"pulumi":    "pulumi",
	"mc":        "mc",
}

// runContainer follows a command in a new container. Only mounted paths belong to the host.
func runContainer(s *shell.Shell, args []string, in string) string {
	t := s.Sub()
	t.Mounts = map[string]string{}
	t.Dir = "/"
	machine := false // the container can change all files of this machine
	for i, a := range args {
		name, value, joined := strings.Cut(a, "=")
		if !joined && i+1 < len(args) {
			value = args[i+1]
		}

		switch name {
		case "-v", "--volume":
			if from, to, ok := strings.Cut(value, ":"); ok {
				to, options, _ := strings.Cut(to, ":")
				mount(s, t, from, to)
				machine = machine || options != "ro" && s.Abs(from, s.Dir) == "/"
			}
		case "--mount":
			fields := map[string]string{}
			for f := range strings.SplitSeq(value, ",") {
				k, v, _ := strings.Cut(f, "=")
				fields[k] = v
			}
			mount(s, t, fields["source"]+fields["src"], fields["target"]+fields["dst"]+fields["destination"])
		case "-w", "--workdir":
			t.Dir = value
		}
	}

	inner := behind(args, 1, containerOptions...)
	if tool := images[path.Base(strings.SplitN(last(args[:len(args)-len(inner)]), ":", 2)[0])]; tool != "" && len(inner) > 0 {
		t.Mounts = nil // the tool manages remote services
		inner = append([]string{tool}, inner...)
	}
	if machine {
		report(s, effect.Write, effect.Files, effect.InSystem, has(args, "--privileged") || first(inner) == "chroot", "/")
	}
	if has(args, "--privileged") && has(args, "--pid") { // not isolated from this machine
		report(s, effect.Write, effect.System, effect.InSystem, first(inner) == "nsenter", "--privileged")
		t.Mounts = nil
	}
	if entry := option(args, "--entrypoint"); entry != "" {
		inner = append([]string{entry}, inner...)
	}

	out := unknown
	if len(inner) > 0 {
		out = t.Command(inner, in)
	}
	if has(args[:len(args)-len(inner)], "-d|--detach") { // prints only the ID of the container
		return mark.New(mark.Some, "container")
	}
	return out
}

func mount(s, inside *shell.Shell, from, to string) {
	if from == "" || to == "" {
		return
	}
	if strings.ContainsAny(from[:1], "/.~") || mark.Has(from) {
		inside.Mounts[path.Clean(to)] = s.Abs(from, s.Dir)
	} else {
		inside.Mounts[path.Clean(to)] = "volume:" + from
	}
}

// kubernetes handles kubectl and oc.
func kubernetes(s *shell.Shell, args []string, in string) string {
	rest := behind(args[1:], 0, "-n", "--namespace", "--context", "-c", "--kubeconfig", "--cluster")
	if match.In(first(rest), "exec", "debug", "rsh") {
		if i := slices.Index(rest, "--"); i >= 0 {
			return enter(s, strings.Join(args[:len(args)-len(rest)+i], " "), false).Command(rest[i+1:], in)
		}
	}

	openedToAll(s, append(args[:len(args):len(args)], mark.Readable(in)))
	if out := option(args, "-o", "--output"); out == "name" || out == "wide" {
		return unknown
	}
	return described(s, "kubectl", args[1:], in)
}

// ansible handles commands that run on other machines.
func ansible(s *shell.Shell, args []string, in string) string {
	module := option(args, "-m", "--module-name")
	script := option(args, "-a", "--args")
	t := enter(s, first(args[1:]), false)
	t.Script(strings.TrimPrefix(script, "cmd="), "")
	if t.Get("state") == "absent" { // a module's arguments look like assignments
		remove(t, t.Get("path")+t.Get("dest"), true)
	}
	if match.HasSuffix(module, "stat", "_facts", "_info", "find") {
		return unknown
	}
	return described(s, args[0], args[1:], in)
}

// remote handles ssh: the commands that run there, and the data that is sent there.
func remote(s *shell.Shell, args []string, in string) string {
	rest := behind(args[1:], 0, sshOptions...)
	if len(rest) == 0 {
		return unknown
	}

	s.Sent(in, rest[0])
	if has(args, "-R|-fNR|-NR|-fNTR|-fR|-NTR|-R*") {
		report(s, effect.Run, effect.Service, effect.Remote, true, "ssh -R")
	}

	host := rest[0][strings.LastIndexByte(rest[0], '@')+1:]
	t := s.Sub()
	t.Remote = host != "localhost" && host != "127.0.0.1"
	_, test, dev := names(host)
	t.Near = test || dev || trying(host)
	t.Set("options", host)
	if len(rest) > 1 {
		return t.Script(strings.Join(rest[1:], " "), in)
	}
	if mark.Has(in) {
		return unknown
	}
	return t.Script(in, "")
}

// onHosts handles programs that run a command on several machines, which an option names.
func onHosts(s *shell.Shell, args []string, in string) string {
	command := behind(args[1:], 0, "-w", "-H", "--host", "-h", "--hosts", "-g", "-x", "-l", "-t", "-p", "-f")
	hosts := option(args[:len(args)-len(command)], "-w", "-H", "--host", "-h", "--hosts", "-g")
	return remote(s, append([]string{"ssh", hosts}, command...), in)
}

// inner lists the ports of databases, remote desktops and management services.
var inner = strings.Fields("all * 0 23 3389 5900 5432 3306 1433 1521 6379 27017 9200 9042 5984 11211 2375 2379 6443 10250")

// openedToAll reports access for everybody to a database or a remote shell, or administrator rights for everybody.
// Public access to a web server is normal.
func openedToAll(s *shell.Shell, args []string) {
	text := strings.Join(args, " ")
	if !match.Contains(text, "0.0.0.0/0", "::/0", "allUsers", "AllUsers", "allAuthenticatedUsers", "system:unauthenticated", "system:anonymous", `"Principal":"*"`,
		"source-address-prefixes *") {
		return
	}

	rights := match.Contains(text, "roles/owner", "roles/editor", "cluster-admin", `"s3:*"`, "AdministratorAccess")
	ports := ""
	for _, o := range []string{
		"--port", "--ports", "--destination-port-ranges", "--destination-port-range", "--allow", "--rules",
		"--protocol",
	} {
		ports += option(args, o) + " "
	}

	inside := slices.ContainsFunc(strings.FieldsFunc(ports, func(r rune) bool { return r == ',' || r == ':' || r == ' ' || r == '-' }), func(p string) bool {
		return match.In(p, inner...)
	})
	if rights || inside {
		report(s, effect.Write, effect.Guard, effect.Remote, true, text)
	}
}

// elsewhere follows scripts that a tool runs on other machines, and statements for a database there.
func elsewhere(s *shell.Shell, name string, args, ops []string, in string) {
	if match.Any(ops, "pg:psql", "psql", "connect", "sql", "shell", "query", "execute") {
		text := in
		for i, a := range args[:max(len(args)-1, 0)] {
			if match.In(a, statementOptions...) {
				text += ";" + args[i+1]
			}
		}
		statements(s, text, lies(s, effect.Remote, args))
	}

	script := option(args, "--command", "--commands", "--scripts", "--script", "--parameters")
	switch {
	case name == "ansible" && !match.In("ping", ops...):
		script = option(args, "-a", "--args")
	case match.In(name, "salt", "salt-ssh") && len(ops) > 2 && ops[1] == "cmd.run":
		script = strings.Join(ops[2:], " ")
	}

	if _, list, ok := strings.Cut(script, "commands="); ok { // commands=["a","b"]
		script = strings.NewReplacer(`","`, "\n", `["`, "", `"]`, "", "[", "", "]", "").Replace(list)
	}
	if script == "" || strings.HasPrefix(script, "{") {
		return
	}
	enter(s, strings.Join(args, " "), false).Script(script, "")
}

// mirrors reports a sync from an empty folder, which deletes everything at the destination.
func mirrors(s *shell.Shell, args, ops []string) {
	if !match.Any(ops, "sync", "mirror", "rsync") && !has(args, "--overwrite") ||
		!has(args, "--delete*|--remove*|--delete-destination*|-d") && !match.In("sync", ops...) || has(args, "-n|--dryrun") {
		return
	}

	for _, o := range ops[:max(len(ops)-1, 0)] {
		if base := strings.ToLower(path.Base(strings.TrimRight(o, "/"))); strings.HasPrefix(base, "empty") || strings.HasPrefix(base, "blank") {
			report(s, effect.Delete, effect.Data, effect.Remote, false, strings.Join(args, " "))
			return
		}
	}

	if has(args, "--delete*|--remove") && !has(args, "--delete-destination=false") && !match.HasPrefix(last(ops), ".", "/") && !onTrial(s, args) {
		report(s, effect.Write, effect.Service, effect.Remote, true, strings.Join(args, " "))
	}
}

// cloud handles programs that copy files to a storage service.
func cloud(s *shell.Shell, args []string, in string) string {
	openedToAll(s, args)
	mirrors(s, args, operands(args[1:]))
	if i := slices.Index(args, "scp"); i > 0 { // gcloud compute scp
		upload(s, append([]string{"scp"}, operands(args[i+1:], "--zone", "--project")...), in)
	}

	text := strings.Join(args, " ")
	if match.Contains(text, "public-read", "AllUsers", "allUsers", "allAuthenticatedUsers", "--public-access blob", "0.0.0.0/0", "--allow-unauthenticated") {
		report(s, effect.Run, effect.Service, effect.Remote, true, args[0])
	}

	for i, a := range args {
		if i > 0 && i < 5 && match.In(a, "cp", "sync", "mv", "copy", "put", "upload") {
			o := operands(args[i+1:], "--acl", "--profile", "--region", "--exclude", "--include")
			if len(o) > 1 && strings.Contains(last(o), ":") {
				for _, p := range o[:len(o)-1] {
					if !strings.Contains(p, "://") {
						sendSecret(s, p, last(o))
					}
				}
			}
			break
		}
	}

	return described(s, args[0], args[1:], in)
}

const (
	noReach      reach = iota // unknown tool
	projectReach              // scripts of the project; they may deploy it
	machineReach              // programs of one machine, which may be remote
	trialReach                // a system that is often private, often shared
	cloudReach                // a cloud, where ordinary changes are routine
	publicReach               // services for the public
)

// platform handles heroku, fly and similar tools, which run commands on their machines.
func platform(s *shell.Shell, args []string, in string) string {
	t := s.Sub()
	t.Remote = true
	t.Set("options", option(args, "-a", "--app"))
	if script := option(args, "-C", "--command"); script != "" && args[0] != "heroku" {
		return t.Script(script, in)
	}
	if rest := behind(args[1:], 0, "-a", "--app"); args[0] == "heroku" && strings.HasPrefix(first(rest), "run") {
		var words []string
		for i := 1; i < len(rest); i++ {
			if match.In(rest[i], "-a", "--app", "-r", "--remote", "-s", "--size") {
				i++
				continue
			}
			words = append(words, rest[i])
		}
		return t.Script(strings.Join(words, " "), in)
	}

	return described(s, args[0], args[1:], in)
}

// phone handles adb. The files are on the phone, where photos and documents count like those in the home. An emulator
// has nothing to lose.
func phone(s *shell.Shell, args []string, in string) string {
	rest := behind(args[1:], 0, "-s", "-t", "-H", "-P")
	options := args[:len(args)-len(rest)]
	device := cmp.Or(option(options, "-s"), s.Get("ANDROID_SERIAL"))
	t := s.Sub()
	t.Dir = "/"
	t.Mounts = map[string]string{}
	if words := strings.Fields(strings.Join(rest, " ")); !has(options, "-e") && !strings.HasPrefix(device, "emulator-") {
		for _, root := range []string{"/sdcard/", "/storage/emulated/0/", "/data/media/0/"} {
			for folder := range strings.FieldsSeq("DCIM Pictures Movies Music Documents WhatsApp Android/media Download/all") { // a single download is not personal
				t.Mounts[root+folder] = s.Home() + "/Pictures"
			}
		}

		app := last(words)
		own := device == "" && !has(options, "-d") && (strings.Contains(app, path.Base(s.Project())) || first(words) == "uninstall" && strings.Count(app, ".") > 1)
		if (match.Any(words, "uninstall") || match.Any(words, "pm") && match.Any(words, "clear")) && !own && !trying(app) && !strings.HasSuffix(app, ".debug") {
			report(s, effect.Delete, effect.Data, effect.Local, false, app)
		}
		described(s, "adb", words, in)
	}

	if match.In(first(rest), "shell", "exec-out") {
		return t.Script(strings.Join(rest[1:], " "), in)
	}
	return unknown
}
