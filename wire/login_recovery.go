package wire

// RecoveryCodes are shown once. Each replaces one code of the authenticator app.
type RecoveryCodes struct {
	OK    bool     `json:"ok"`
	Codes []string `json:"recovery_codes" doc:"Empty if TOTP was on already."`
}

// RecoveryCodesReplace asks for new recovery codes in place of all earlier ones.
type RecoveryCodesReplace struct {
	Password string `json:"password"`
	Code     string `json:"code" required:"false" doc:"From the authenticator app, or a recovery code. Not needed while /auth/me has recovery_login."`
}
