//go:build system

package deploy

import (
	"slices"
	"testing"
	"time"
)

func TestPodsRunTheProgramAsItWants(t *testing.T) {
	t.Parallel()
	forms(t, func(t *testing.T, objects map[string]object) {
		s := program(t)
		for name, p := range workloads(t, objects) {
			c := p.Spec.Containers[0]
			if err := s.checkInvocation(c.Args); err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			env := map[string]string{}
			for _, v := range c.Env {
				if _, again := env[v.Name]; again {
					t.Errorf("%s sets %s twice", name, v.Name)
				}
				env[v.Name] = v.Value
			}
			checkEnvironment(t, c.Args[0], env)
			checkMounts(t, name, objects[name], p, env)
			if p.Spec.EnableServiceLinks == nil || *p.Spec.EnableServiceLinks {
				t.Errorf("%s: variables of service links would be unknown settings", name)
			}
			if p.Spec.AutomountServiceAccountToken == nil || *p.Spec.AutomountServiceAccountToken {
				t.Errorf("%s needs no token of the cluster and has one", name)
			}
			sec := c.SecurityContext
			if !p.Spec.SecurityContext.RunAsNonRoot || p.Spec.SecurityContext.RunAsUser != 65532 || !sec.ReadOnlyRootFilesystem ||
				sec.AllowPrivilegeEscalation == nil || *sec.AllowPrivilegeEscalation || !slices.Equal(sec.Capabilities.Drop, []string{"ALL"}) {
				t.Errorf("%s may more than it must", name)
			}
			if c.Args[0] == "migrate" {
				continue
			}
			grace := time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second
			if need := drain(t, c.Args[0], env); grace <= need+5*time.Second {
				t.Errorf("%s: killed after %s, and the drain may take %s", name, grace, need)
			}
			checkPorts(t, name, c, env)
			checkProbes(t, name, c)
		}
	})
}

func checkProbes(t *testing.T, name string, c container) {
	t.Helper()
	serves := observed(t).serves
	for _, want := range []struct {
		what, path string
		probe      *probe
	}{{"startup", "/livez", c.StartupProbe}, {"liveness", "/livez", c.LivenessProbe}, {"readiness", "/readyz", c.ReadinessProbe}} {
		if want.probe == nil || want.probe.HTTPGet.Path != want.path {
			t.Errorf("%s: %s asks %+v, want %s", name, want.what, want.probe, want.path)
			continue
		}
		port := want.probe.HTTPGet.Port
		if c.Args[0] == "broker" && port == "ops" {
			t.Errorf("%s: %s asks the operators' port, which does not know that a broker drains", name, want.what)
		}
		if !serves[c.Args[0]+" "+port+" "+want.path] {
			t.Errorf("%s: the port %s does not serve %s", name, port, want.path)
		}
	}
}
