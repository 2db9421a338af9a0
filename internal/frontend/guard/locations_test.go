package guard

import "testing"

func TestWithoutLocations_HidesWhereATargetIs(t *testing.T) {
	for text, want := range map[string]string{
		`back up "p/v": target nas: open /mnt/secret/vms: no such file`: `back up "p/v": target nas: open ...: no such file`,
		`target s3: Get "https://10.0.0.7:9000/b/x?y=1": EOF`:           `target s3: Get "...": EOF`,
		`target nas: the policy of / and of p/ keeps p/v`:               `target nas: the policy of / and of p/ keeps p/v`,
		`file "/home/ann/seed.yaml" is empty`:                           `file "/home/ann/seed.yaml" is empty`,
	} {
		if got := withoutLocations(text); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
