"""A gunicorn configuration that patches the master process, as gevent recommends with --preload."""

from gevent import monkey

monkey.patch_all()
