package arch

func init() {
	mayImport["broker/internal/spooling"] = []string{"broker/fuse", "broker/internal/authn", "broker/internal/hint", "broker/internal/payload", "broker/seal", "broker/segment", "broker/store", "internal/spool", "wire"}
}
