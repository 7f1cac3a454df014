"""Sites, host firewalls and configurations as users have them. Any site can be combined with any firewall and configuration."""
