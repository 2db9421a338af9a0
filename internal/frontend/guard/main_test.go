package guard_test

import (
	"os"
	"testing"

	"scstore/internal/api/apitest"
)

func TestMain(m *testing.M) { os.Exit(apitest.Checked(m).Run()) }
